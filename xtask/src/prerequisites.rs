//! The one list of programs that the checks need, for laptops, containers and hosted runners.

use crate::checks::Check;
use crate::oracles;
use crate::project::{Project, RunCommand, is_privileged, is_root};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

const POSTGRES_CHECKS: &str =
    "smoke adbc cdc databases emit erasure faults incremental sql streams tutorial";
const S3_CHECKS: &str =
    "smoke databases distributed erasure faults incremental lakehouse stores streams";
const NODE_CHECKS: &str = "artifacts cluster dashboard deployment editors stores telemetry";

/// A program, its Debian package, and the checks that need it (`*` for all).
const SYSTEM_PACKAGES: &[(&str, &str, &str)] = &[
    ("busybox", "busybox-static", "cgroups"),
    ("c++", "g++", "fuzz"),
    ("chromium", "chromium", "dashboard"),
    ("cpio", "cpio", "cgroups"),
    ("curl", "curl", "deployment"),
    ("docker-registry", "docker-registry", "artifacts deployment"),
    ("faketime", "faketime", "test artifacts"),
    ("git", "git", "*"),
    ("initdb", "postgresql", POSTGRES_CHECKS),
    ("ip", "iproute2", "test deployment distributed"),
    ("jq", "jq", "deployment"),
    ("make", "make", "*"),
    ("mariadb", "mariadb-client", "smoke databases streams"),
    ("mariadbd", "mariadb-server", "smoke databases streams"),
    ("node", "nodejs", "test"),
    ("npm", "npm", NODE_CHECKS),
    ("openssl", "openssl", "*"),
    ("perl", "perl", "*"),
    ("pip3", "python3-pip", "*"),
    ("prometheus", "prometheus", "telemetry"),
    (
        "prometheus-pushgateway",
        "prometheus-pushgateway",
        "telemetry",
    ),
    ("qemu-system-x86_64", "qemu-system-x86", "cgroups"),
    ("skopeo", "skopeo", "artifacts"),
    ("systemd-analyze", "systemd", "deployment"),
];

/// A program, its conda-forge package and version, and the checks that need it.
const CONDA_PACKAGES: &[(&str, &str, &str, &str)] = &[
    ("actionlint", "actionlint", "1.7.12", "deployment"),
    ("etcd", "etcd", "3.4.16", "deployment"),
    ("helm", "kubernetes-helm", "4.2.0", "deployment"),
    (
        "kube-apiserver",
        "kubernetes-server",
        "1.34.3",
        "deployment",
    ),
    ("minio", "minio-server", "2025.01.20.14.49.07", S3_CHECKS),
    ("traefik", "traefik", "3.7.1", "deployment"),
    ("trino-server", "trino-server", "434", "lakehouse"),
];

/// The programs that can install from conda-forge, in order of preference.
const CONDA_CLIENTS: [&str; 3] = ["micromamba", "mamba", "conda"];

const CARGO_TOOLS: &[(&str, &str)] = &[("cargo-deny", "0.19.0"), ("cargo-fuzz", "0.13.2")];
const UV: &str = "uv==0.13.15";
const WASM_TARGET: &str = "wasm32-unknown-unknown";

/// Installs what is missing if that needs no password. Otherwise the affected tests are skipped.
pub(crate) fn prepare(project: &Project, checks: &[Check]) {
    let installed = if is_privileged() {
        install(project, checks)
    } else {
        conda_packages(project, checks)
    };
    if let Err(error) = installed {
        eprintln!("warning: {error:#}");
    }

    for package in missing_packages(project, checks) {
        eprintln!("warning: {package} is not installed; see `cargo xtask setup --help`");
    }
}

pub(crate) fn install(project: &Project, checks: &[Check]) -> Result<()> {
    let missing = missing_packages(project, checks);
    if !missing.is_empty() {
        apt_install(project, &missing.join(" "))?;
    }

    if checks.iter().any(|check| check.name == "plugins") {
        project
            .command("rustup target add")
            .arg(WASM_TARGET)
            .run()?;
    }
    conda_packages(project, checks)
}

/// Installs the servers that Debian lacks into the target directory, which needs no root.
fn conda_packages(project: &Project, checks: &[Check]) -> Result<()> {
    for &(program, package, version, needed_by) in CONDA_PACKAGES {
        if is_needed(needed_by, checks) && !project.has_program(program) {
            let prefix = project.tools.join(package);
            conda_create(project, package, version, &prefix)?.run()?;
            add_to_path(project, &prefix, program)?;
        }
    }
    Ok(())
}

/// The command that installs a package from conda-forge into a new environment.
fn conda_create(project: &Project, package: &str, version: &str, prefix: &Path) -> Result<Command> {
    let client = CONDA_CLIENTS
        .into_iter()
        .find(|client| project.has_program(client))
        .with_context(|| {
            format!("`{package}` comes from conda-forge; install micromamba, mamba or conda")
        })?;

    // An interrupted installation leaves a directory that the clients refuse to use.
    if prefix.exists() {
        fs::remove_dir_all(prefix)?;
    }

    let mut command = project.command(&format!(
        "{client} create -y -q --override-channels -c conda-forge {package}={version} -p"
    ));
    command.arg(prefix);
    Ok(command)
}

fn apt_install(project: &Project, packages: &str) -> Result<()> {
    ensure!(
        project.has_program("apt-get"),
        "install the equivalents of these Debian packages: {packages}"
    );
    let sudo = if is_root() { "" } else { "sudo" };
    let apt =
        format!("{sudo} env DEBIAN_FRONTEND=noninteractive apt-get -qq -o Acquire::Retries=3");

    // An unrelated broken source fails the update, but not the installation.
    if let Err(error) = project.command(&format!("{apt} update")).run() {
        eprintln!("warning: {error:#}");
    }
    project
        .command(&format!("{apt} install --no-install-recommends {packages}"))
        .run()
}

fn is_needed(needed_by: &str, checks: &[Check]) -> bool {
    let is_selected = |name| name == "*" || checks.iter().any(|check| check.name == name);
    needed_by.split(' ').any(is_selected)
}

fn missing_packages(project: &Project, checks: &[Check]) -> Vec<&'static str> {
    SYSTEM_PACKAGES
        .iter()
        .filter(|(_, _, needed_by)| is_needed(needed_by, checks))
        .filter(|(program, _, _)| !project.has_program(program) && !is_postgres_program(program))
        .map(|&(_, package, _)| package)
        .collect()
}

/// Debian installs the PostgreSQL server outside the search path.
fn is_postgres_program(program: &str) -> bool {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    versions
        .flatten()
        .any(|version| version.path().join("bin").join(program).exists())
}

pub(crate) fn uv(project: &Project) -> Result<()> {
    if project.has_program("uv") {
        return Ok(());
    }

    let prefix = project.tools.join("uv");
    project
        .command(&format!(
            "python3 -m pip install --quiet --upgrade {UV} --target"
        ))
        .arg(&prefix)
        .run()?;
    add_to_path(project, &prefix, "uv")
}

/// Installs a Cargo subcommand, prebuilt from conda-forge if possible.
pub(crate) fn cargo_tool(project: &Project, name: &str) -> Result<()> {
    if project.has_program(name) {
        return Ok(());
    }

    let (_, version) = CARGO_TOOLS
        .iter()
        .find(|(tool, _)| *tool == name)
        .with_context(|| format!("`{name}` has no pinned version"))?;
    let prefix = project.tools.join(name);
    let prebuilt = conda_create(project, name, version, &prefix);
    if !prebuilt.is_ok_and(|mut command| command.succeeds()) {
        project
            .command(&format!("cargo install --locked {name}@{version} --root"))
            .arg(&prefix)
            .run()?;
    }
    add_to_path(project, &prefix, name)
}

fn add_to_path(project: &Project, prefix: &Path, program: &str) -> Result<()> {
    let link = project.tools.join("bin").join(program);
    fs::create_dir_all(project.tools.join("bin"))?;
    if link.is_symlink() {
        fs::remove_file(&link)?;
    }
    Ok(symlink(prefix.join("bin").join(program), link)?)
}

/// Installs the npm packages of the integration tests, unless they match the lock file.
pub(crate) fn node_modules(project: &Project) -> Result<()> {
    let directory = project.root.join(oracles::DIRECTORY);
    let lock = fs::read(directory.join("package-lock.json"))?;
    let stamp = directory.join("node_modules/.installed");
    if fs::read(&stamp).is_ok_and(|installed| installed == lock) {
        return Ok(());
    }

    project
        .command("npm ci --no-audit --no-fund --ignore-scripts")
        .current_dir(directory)
        .run()?;
    Ok(fs::write(stamp, lock)?)
}
