//! Finds the drivers that the user has installed.
//!
//! The driver manager's own search would fall back to any system library of the given name. A
//! workspace chooses that name, so only the directories for drivers are searched here.

use std::env;
use std::path::PathBuf;

/// The existing directories of the ADBC
/// [search path](https://arrow.apache.org/adbc/current/format/driver_manifests.html#manifest-location-and-discovery),
/// in order of precedence.
#[must_use]
pub fn driver_directories() -> Vec<PathBuf> {
    let variable = |name: &str| env::var_os(name).map(PathBuf::from);

    let listed = env::var_os("ADBC_DRIVER_PATH").unwrap_or_default();
    let mut directories: Vec<PathBuf> = env::split_paths(&listed).collect();

    let prefixes = ["VIRTUAL_ENV", "CONDA_PREFIX"]
        .into_iter()
        .filter_map(variable);
    directories.extend(prefixes.map(|prefix| prefix.join("etc/adbc/drivers")));

    if cfg!(target_os = "macos") {
        let roots = env::home_dir().into_iter().chain(["/".into()]);
        directories.extend(roots.map(|root| root.join("Library/Application Support/ADBC/Drivers")));
    } else {
        let config = variable("XDG_CONFIG_HOME").or_else(|| Some(env::home_dir()?.join(".config")));
        let roots = config.into_iter().chain(["/etc".into()]);
        directories.extend(roots.map(|root| root.join("adbc/drivers")));
    }

    // A relative directory would be resolved in the workspace.
    directories.retain(|directory| directory.is_absolute() && directory.is_dir());
    directories
}

/// The manifest or the library of a driver. `name` must not contain a path separator.
pub(super) fn find(name: &str) -> Option<PathBuf> {
    let (prefix, suffix) = (env::consts::DLL_PREFIX, env::consts::DLL_SUFFIX);
    let name_in_library = name.replace('-', "_");
    let files = [
        format!("{name}.toml"),
        format!("{prefix}adbc_driver_{name_in_library}{suffix}"),
        // The wheels on PyPI use this name on every platform.
        format!("libadbc_driver_{name_in_library}.so"),
    ];

    driver_directories()
        .iter()
        .flat_map(|directory| files.iter().map(|file| directory.join(file)))
        .find(|path| path.is_file())
}
