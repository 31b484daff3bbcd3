# Builds a release from a tag such as `v0.1.0`: archives, wheels and an image, with checksums, SBOM and signed provenance.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  build:
    strategy:
      matrix:
        include:
          - { os: ubuntu-22.04, target: x86_64-unknown-linux-gnu }
          # Another machine repeats the build, and `publish` compares both.
          - { os: ubuntu-22.04, target: x86_64-unknown-linux-gnu, repeated: true }
          - { os: ubuntu-22.04-arm, target: aarch64-unknown-linux-gnu }
          - { os: macos-14, target: aarch64-apple-darwin }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 120
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # `rust-version` in Cargo.toml is the toolchain of a release, so that anybody can repeat the build.
      - run: |
          version="$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)"
          rustup toolchain install "$version" --profile minimal --no-self-update
          rustup default "$version"
          cargo install --locked cargo-auditable
      # The binary contains no path of this machine, and a list of its crates for `cargo audit bin`.
      - run: |
          export RUSTFLAGS="--remap-path-prefix=$PWD=/runi --remap-path-prefix=$HOME=/home"
          cargo auditable build --release --locked --workspace --bin runi --features runi-cli/kafka-tls
          strip target/release/runi
          python3 packaging/pack.py target/release/runi "$TARGET" dist
      - run: |
          target/release/runi init orders
          target/release/runi -C orders run
          python3 -m venv venv
          venv/bin/pip install --no-index dist/*.whl
          venv/bin/python -c 'import runi; runi.test(directory="orders")'
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.repeated && 'repeated' || format('dist-{0}', matrix.target) }}
          path: dist
  publish:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
      packages: write
      id-token: write
      attestations: write
    env:
      TAG: ${{ github.ref_name }}
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - uses: actions/download-artifact@v4
        with:
          name: repeated
          path: repeated
      - run: for file in repeated/*; do cmp "$file" "dist/${file#repeated/}"; done
      # Each tag has the version of the sources.
      - run: grep -qx "version = \"${TAG#v}\"" Cargo.toml
      - run: |
          mkdir -p image/linux/amd64 image/linux/arm64
          tar -xzf dist/runi-x86_64-unknown-linux-gnu.tar.gz -C image/linux/amd64 runi
          tar -xzf dist/runi-aarch64-unknown-linux-gnu.tar.gz -C image/linux/arm64 runi
      - uses: anchore/sbom-action@v0
        with:
          path: image/linux/amd64
          format: cyclonedx-json
          output-file: dist/runi.cdx.json
          upload-artifact: false
          upload-release-assets: false
      - run: cd dist && sha256sum -- * > SHA256SUMS
      - uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: dist/SHA256SUMS
      - run: gh release create "$TAG" --verify-tag --generate-notes dist/*
      - uses: docker/setup-buildx-action@v3
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - uses: docker/build-push-action@v6
        with:
          context: image
          file: packaging/Dockerfile
          platforms: linux/amd64,linux/arm64
          push: true
          tags: ghcr.io/runink-org/runi:${{ github.ref_name }},ghcr.io/runink-org/runi:latest
          provenance: mode=max
          sbom: true
      - run: mkdir wheels && cp dist/*.whl wheels/
      - uses: pypa/gh-action-pypi-publish@v1.13.0
        with:
          packages-dir: wheels
