//! Generates the messages and services of `proto`, without `protoc`.

use std::error::Error;
use std::path::PathBuf;

/// Messages that carry secrets, and get a redacted `Debug` implementation.
const WITH_SECRETS: [&str; 15] = [
    "runi.v1.BackupPart",
    "runi.v1.AccessToken",
    "runi.v1.Erasure",
    "runi.v1.JobOutput",
    "runi.v1.JoinRequest",
    "runi.v1.BackupRequest",
    "runi.v1.CreateJoinTokenResponse",
    "runi.v1.LogInRequest",
    "runi.v1.RefreshRequest",
    "runi.v1.NewAccount",
    "runi.v1.NewToken",
    "runi.v1.Replay",
    "runi.v1.SetSecretRequest",
    "runi.v1.Start",
    "runi.v1.StartJobRequest",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler
        .include_imports(true)
        .include_source_info(true)
        .open_file("runi/v1/cluster.proto")?;
    // Only the encoded descriptors keep the HTTP routes, which are custom options that `prost`
    // drops.
    std::fs::write(
        PathBuf::from(std::env::var("OUT_DIR")?).join("descriptors.bin"),
        compiler.encode_file_descriptor_set(),
    )?;
    let mut messages = prost_build::Config::new();
    messages.enable_type_names();
    tonic_prost_build::configure()
        .build_transport(false)
        .bytes(".")
        .skip_debug(WITH_SECRETS)
        .compile_fds_with_config(compiler.file_descriptor_set(), messages)?;
    Ok(())
}
