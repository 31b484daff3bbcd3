name: runi
on:
  push:
    branches: [main]
  pull_request:
permissions: {}
concurrency:
  group: runi-${{ github.ref }}
  cancel-in-progress: true
jobs:
  review:
    runs-on: ubuntu-latest
    permissions:
      contents: read # to check out
      pull-requests: write # for the one comment
      security-events: write # for code scanning
    steps:
      - uses: actions/checkout@v4
        with:
          # A comparison needs the merge base, not only the newest commit.
          fetch-depth: 0
          persist-credentials: false
      # Build Runi from source. Set the repository variables RUNI_REPOSITORY (OWNER/NAME) and
      # RUNI_REF (a commit or tag) to a copy of Runi that you trust.
      - if: vars.RUNI_REPOSITORY == '' || vars.RUNI_REF == ''
        run: echo "::error::Set the repository variables RUNI_REPOSITORY and RUNI_REF" && exit 1
      - uses: actions/checkout@v4
        id: source
        with:
          repository: ${{ vars.RUNI_REPOSITORY }}
          ref: ${{ vars.RUNI_REF }}
          path: .runi/source
          persist-credentials: false
      - uses: actions/cache@v4
        id: cache
        with:
          path: ~/.cargo/bin/runi
          key: runi-${{ runner.os }}-${{ runner.arch }}-${{ steps.source.outputs.commit }}
      - if: steps.cache.outputs.cache-hit != 'true'
        run: cargo install --locked --path .runi/source/runi-cli --features full
      - uses: ./.runi/source/.github/actions/runi
