# Publishes a signed artifact, and applies it to staging and then to prod. No credential is stored:
# the jobs sign and log in with their OIDC identity.
#
# All jobs are skipped until the repository variable RUNI_LOGIN names a cluster.
# `runi docs guides/deployment.md#github-actions` describes the setup.
name: deploy
on:
  push:
    branches: [main]
    tags: ["v*"]
permissions: {}
# One deployment at a time, and none is cancelled halfway.
concurrency:
  group: runi-deploy
env:
  RUNI_REGISTRY: ghcr.io
  RUNI_REGISTRY_USER: ${{ github.actor }}
  RUNI_REGISTRY_PASSWORD: ${{ github.token }}
jobs:
  # A job of its own, so that build scripts cannot use the identity of the others.
  install:
    if: vars.RUNI_LOGIN != ''
    runs-on: ubuntu-latest
    permissions:
      contents: read
    steps:
      # Install Runi from source, with the same repository variables as in runi.yml.
      - if: vars.RUNI_REPOSITORY == '' || vars.RUNI_REF == ''
        run: echo "::error::Set the repository variables RUNI_REPOSITORY and RUNI_REF" && exit 1
      - uses: actions/checkout@v4
        id: source
        with:
          repository: ${{ vars.RUNI_REPOSITORY }}
          ref: ${{ vars.RUNI_REF }}
          persist-credentials: false
      - uses: actions/cache@v4
        id: cache
        with:
          path: ~/.cargo/bin/runi
          key: runi-${{ runner.os }}-${{ runner.arch }}-${{ steps.source.outputs.commit }}
      - if: steps.cache.outputs.cache-hit != 'true'
        run: cargo install --locked --path runi-cli --features full
      - uses: actions/upload-artifact@v4
        with:
          name: runi
          path: ~/.cargo/bin/runi
          if-no-files-found: error
  publish:
    needs: install
    runs-on: ubuntu-latest
    permissions:
      contents: read
      id-token: write # to sign
      packages: write
    outputs:
      artifact: ${{ steps.publish.outputs.artifact }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: runi
          path: ${{ runner.temp }}/bin
      - run: chmod +x "$RUNNER_TEMP/bin/runi" && echo "$RUNNER_TEMP/bin" >> "$GITHUB_PATH"
      - run: runi artifact sign --key "$KEY"
        env:
          # The entry of `[keys]` in Runi.toml that trusts this workflow.
          KEY: ${{ github.ref_type == 'tag' && 'ci-tags' || 'ci' }}
      - id: publish
        run: |
          published="$(runi publish --to "oci://$RUNI_REGISTRY/${GITHUB_REPOSITORY_OWNER,,}" --format json)"
          location="$(jq -r .location <<< "$published")"
          # If no file of the workspace has changed, the version keeps the digest of an earlier commit.
          verified="$(runi artifact verify "$location:$(jq -r .version <<< "$published")" --format json)"
          digest="$(jq -er .digest <<< "$verified")"
          echo "artifact=$location@$digest" >> "$GITHUB_OUTPUT"
  staging:
    needs: publish
    runs-on: ubuntu-latest
    environment: staging
    permissions:
      id-token: write # to log in to the cluster
      packages: read
    env:
      ARTIFACT: ${{ needs.publish.outputs.artifact }}
      LOGIN: ${{ vars.RUNI_LOGIN }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: runi
          path: ${{ runner.temp }}/bin
      - run: chmod +x "$RUNNER_TEMP/bin/runi" && echo "$RUNNER_TEMP/bin" >> "$GITHUB_PATH"
      - run: runi login -- "$LOGIN"
      - run: runi apply --artifact "$ARTIFACT" --env staging --wait
  prod:
    needs: [publish, staging]
    runs-on: ubuntu-latest
    environment: prod
    permissions:
      id-token: write # to log in to the cluster
      packages: read
    env:
      ARTIFACT: ${{ needs.publish.outputs.artifact }}
      LOGIN: ${{ vars.RUNI_LOGIN }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: runi
          path: ${{ runner.temp }}/bin
      - run: chmod +x "$RUNNER_TEMP/bin/runi" && echo "$RUNNER_TEMP/bin" >> "$GITHUB_PATH"
      - run: runi login -- "$LOGIN"
      - run: runi apply --artifact "$ARTIFACT" --env prod --wait
