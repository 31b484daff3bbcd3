# Builds a release from a tag such as `v0.1.0`: archives, wheels and an image, with checksums, SBOM and signed provenance.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  # The only source of the repository's name, for binaries, wheels and the image.
  RUNI_REPOSITORY: ${{ github.repository }}
jobs:
  # The tag has the version of the sources and a date in the changelog, and CI has passed for its commit.
  ready:
    runs-on: ubuntu-latest
    permissions:
      actions: read
      contents: read
    env:
      TAG: ${{ github.ref_name }}
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: |
          grep -qx "version = \"${TAG#v}\"" Cargo.toml
          grep -q "^## \[${TAG#v}\] - 2" CHANGELOG.md
          gh run list --workflow ci.yml --commit "$(git rev-parse HEAD)" --status success --json databaseId --jq '.[].databaseId' | grep -q .
  build:
    needs: ready
    strategy:
      matrix:
        include:
          - { os: ubuntu-22.04, target: x86_64-unknown-linux-gnu }
          # Another machine repeats the build, and `publish` compares both.
          - { os: ubuntu-22.04, target: x86_64-unknown-linux-gnu, repeated: true }
          - { os: ubuntu-22.04-arm, target: aarch64-unknown-linux-gnu }
          - { os: macos-14, target: aarch64-apple-darwin }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 180
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: packaging/build.sh
      - run: |
          mkdir unpacked
          tar -xzf "dist/runi-$TARGET.tar.gz" -C unpacked
          unpacked/runi init orders
          unpacked/runi -C orders run
          python3 -m venv venv
          venv/bin/pip install --no-index dist/*.whl
          venv/bin/python -c 'import runi; runi.test(directory="orders")'
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.repeated && 'repeated' || format('dist-{0}', matrix.target) }}
          path: dist
  # It has a job of its own, so that it cannot change the files that are signed.
  sbom:
    needs: build
    runs-on: ubuntu-latest
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist-x86_64-unknown-linux-gnu
      - run: mkdir program && tar -xzf runi-x86_64-unknown-linux-gnu.tar.gz -C program runi
      - uses: anchore/sbom-action@v0
        with:
          path: program
          format: cyclonedx-json
          output-file: runi.cdx.json
          upload-artifact: false
          upload-release-assets: false
      - uses: actions/upload-artifact@v4
        with:
          name: sbom
          path: runi.cdx.json
  publish:
    needs: sbom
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
      - uses: actions/download-artifact@v4
        with:
          name: sbom
          path: sbom
      - run: cp sbom/runi.cdx.json dist/
      - run: for file in repeated/*; do cmp "$file" "dist/${file#repeated/}"; done
      # The links of the changelog have to work on the page of the release.
      - run: |
          awk -v heading="[${TAG#v}]" '$1 == "##" { inside = $2 == heading; next } inside' CHANGELOG.md |
            sed -E "s|\]\(([^):]+)\)|](https://github.com/$RUNI_REPOSITORY/blob/$TAG/\1)|g" > notes.md
      - run: |
          mkdir -p image/linux/amd64 image/linux/arm64
          tar -xzf dist/runi-x86_64-unknown-linux-gnu.tar.gz -C image/linux/amd64
          tar -xzf dist/runi-aarch64-unknown-linux-gnu.tar.gz -C image/linux/arm64
      - run: cd dist && sha256sum -- * > SHA256SUMS
      - uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: dist/SHA256SUMS
      # If a later step fails, this job can run again.
      - run: gh release view "$TAG" || gh release create "$TAG" --verify-tag --notes-file notes.md dist/*
      # Image names are lower case.
      - id: image
        run: echo "name=ghcr.io/${RUNI_REPOSITORY,,}" >> "$GITHUB_OUTPUT"
      # The image installs packages, also for arm64.
      - uses: docker/setup-qemu-action@v3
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
          tags: ${{ steps.image.outputs.name }}:${{ github.ref_name }},${{ steps.image.outputs.name }}:latest
          provenance: mode=max
          sbom: true
      - run: mkdir wheels && cp dist/*.whl wheels/
      - uses: pypa/gh-action-pypi-publish@v1.13.0
        # Set this variable once PyPI lists this workflow as a trusted publisher.
        if: vars.PUBLISH_TO_PYPI == 'true'
        with:
          packages-dir: wheels
          skip-existing: true
