#!/bin/sh
# Builds the files of a release for this machine, in `dist`. It removes what differs between two machines with the same system.
# It needs rustup, Python, Perl, make and a C compiler.
set -eu
cd "$(dirname "$0")/.."

RUSTUP_TOOLCHAIN="$(sed -n 's/^rust-version = "\(.*\)"$/\1.0/p' Cargo.toml)"
# OpenSSL would contain the time of the build.
SOURCE_DATE_EPOCH="$(git log -1 --format=%ct)"
export RUSTUP_TOOLCHAIN SOURCE_DATE_EPOCH
rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
target="$(rustc --print host-tuple)"
# It lists the crates in the binary, for `cargo audit bin`.
cargo install --locked cargo-auditable@0.7.7

# OpenSSL contains the directory in which it was built, so this is the same everywhere. `mkdir` fails if somebody else has made it.
export CARGO_TARGET_DIR=/var/tmp/runi-release
mkdir "$CARGO_TARGET_DIR"
trap 'rm -rf "$CARGO_TARGET_DIR"' EXIT
# Other C libraries contain the paths of their sources.
export CARGO_HOME="$CARGO_TARGET_DIR/cargo"
export RUSTFLAGS="--remap-path-prefix=$PWD=/runi --remap-path-prefix=$(rustc --print sysroot)=/rust"
cargo auditable build --profile dist --locked --workspace --bin runi --features runi-cli/full,runi-cli/kafka-tls
strip "$CARGO_TARGET_DIR/dist/runi"
python3 packaging/notices.py --target "$target" --features runi-cli/full,runi-cli/kafka-tls > "$CARGO_TARGET_DIR/NOTICES"
python3 packaging/pack.py "$CARGO_TARGET_DIR/dist/runi" "$CARGO_TARGET_DIR/NOTICES" "$target" dist
