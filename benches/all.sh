#!/usr/bin/env bash
# Runs benchmarks, and writes what they print to `benches/results`: `benches/all.sh [NAME...]`. Without names, it runs all, which takes half an hour.
# Nothing else should run on the machine. It needs PostgreSQL, etcd, bubblewrap and `rustup target add wasm32-unknown-unknown`.
set -euo pipefail
cd "$(dirname "$0")/.."

release="${RUNI_RELEASE:-${CARGO_TARGET_DIR:-target}/dist}"
[ -n "${RUNI_RELEASE:-}" ] || cargo build --profile dist --features runi-cli/full --locked --workspace --bin runi --bench load --bench history
scratch="$(mktemp -d)"
trap 'rm -rf "$scratch"' EXIT
runi="$(realpath "$release/runi")"
venv="${XDG_CACHE_HOME:-$HOME/.cache}/runi-benches"
python3 -m venv "$venv"
"$venv/bin/pip" install --quiet bytewax==0.21.1 confluent-kafka==2.16.2 deltalake==1.7.0 duckdb==2.0.0 numpy==2.4.6 pyarrow==26.0.1
PATH="$venv/bin:$PATH"

# The newest program of a benchmark in Rust.
built() {
  find "$release/deps" -name "$1-*" -executable -exec ls -t {} + | head -1
}

measure() {
  case "$1" in
    run)
      python benches/generate.py --out "$scratch/work" > /dev/null
      python benches/run.py --runi "$runi" --work "$scratch/work" --json benches/results/run.json
      ;;
    postgres)
      # `pg_virtualenv`, from Debian's postgresql-common, runs a command with a throwaway server.
      pg_virtualenv -t -o fsync=off -i --locale=C.UTF-8 \
        sh -c 'python benches/postgres.py --url "postgres://$PGUSER@localhost:$PGPORT/$PGDATABASE?sslmode=disable" "$@" >&3' \
        sh --runi "$runi" --work "$scratch/work" 3>&1 >&2
      ;;
    merge) python benches/merge.py --runi "$runi" --work "$scratch/work" --rounds 5 ;;
    daily) python benches/daily.py --runi "$runi" --work "$scratch/work" --days 500 ;;
    streams) python benches/streams.py --runi "$runi" --work "$scratch/work" --seconds 40 ;;
    nexmark) python benches/nexmark.py --runi "$runi" --work "$scratch/work" ;;
    cluster) python benches/cluster.py --runi "$runi" --work "$scratch/work" --load "$(built load)" --rounds 3 --seconds 3 ;;
    dashboard) python benches/dashboard.py --runi "$runi" --history "$(built history)" ;;
    diff) python benches/diff.py --runi "$runi" --work "$scratch/work" --out benches/results/diff.json ;;
    telemetry) python benches/telemetry.py --runi "$runi" --rounds 21 ;;
    synth) python benches/synth.py "$runi" ;;
    repl) python benches/repl.py "$runi" -C fixtures/flights ;;
    plugins) python benches/plugins.py "$runi" ;;
    *) python "benches/$1.py" --runi "$runi" ;;
  esac
}

[ $# -gt 0 ] || set -- program run postgres merge daily streams nexmark artifacts cluster telemetry mutants synth watch repl lsp plugins dashboard diff
for name in "$@"; do
  echo "== $name"
  measure "$name" > >(tee "benches/results/$name.txt")
  rm -rf "$scratch/work"
done
