#!/bin/sh
# Installs the newest release of runi from a GitHub repository:
#
#   RUNI_REPOSITORY=OWNER/NAME sh packaging/install.sh
#
# RUNI_VERSION selects a release, such as v0.1.0, and RUNI_BIN the directory (default: ~/.local/bin).
set -eu

main() {
  releases="${RUNI_RELEASES:-https://github.com/${RUNI_REPOSITORY:?set it to the OWNER/NAME of the repository with the release}/releases}"
  if [ -n "${RUNI_VERSION:-}" ]; then
    from="$releases/download/$RUNI_VERSION"
  else
    from="$releases/latest/download"
  fi
  bin="${RUNI_BIN:-$HOME/.local/bin}"
  case "$bin" in
    /*) ;;
    *) bin="$PWD/$bin" ;;
  esac
  case "$(uname -s)-$(uname -m)" in
    Linux-x86_64) target=x86_64-unknown-linux-gnu ;;
    Linux-aarch64 | Linux-arm64) target=aarch64-unknown-linux-gnu ;;
    Darwin-arm64) target=aarch64-apple-darwin ;;
    *)
      echo "There is no release for $(uname -s) on $(uname -m). Build runi from source: cargo install --path runi-cli" >&2
      exit 1
      ;;
  esac
  archive="runi-$target.tar.gz"
  work="$(mktemp -d)"
  trap 'rm -rf "$work"' EXIT
  curl -fsSL --output "$work/$archive" "$from/$archive"
  curl -fsSL --output "$work/SHA256SUMS" "$from/SHA256SUMS"
  cd "$work"
  grep " $archive\$" SHA256SUMS > expected
  if command -v sha256sum > /dev/null; then sha256sum --check --quiet expected; else shasum -a 256 --check --quiet expected; fi
  tar -xzf "$archive"
  mkdir -p "$bin"
  # The rename replaces a program that is running.
  cp runi "$bin/.runi-new"
  chmod 755 "$bin/.runi-new"
  mv "$bin/.runi-new" "$bin/runi"
  "$bin/runi" --version
  case ":$PATH:" in
    *":$bin:"*) ;;
    *) echo "Add $bin to your PATH." >&2 ;;
  esac
}

# Nothing runs if only a part of this script has arrived.
main
