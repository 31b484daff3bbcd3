#!/bin/sh
# Builds `plugin.wasm`, which you commit. It needs `rustup target add wasm32-unknown-unknown`.
set -eu
cd "$(dirname "$0")"
# This linker comes with Rust, and makes a component.
RUSTFLAGS="-C linker=wasm-component-ld -C target-feature=+simd128" cargo build --release --target wasm32-unknown-unknown
cp "${CARGO_TARGET_DIR:-target}/wasm32-unknown-unknown/release/plugin.wasm" .
