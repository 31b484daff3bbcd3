//! Builds a slice's root file system: temporary directories, and the scenario's declared files at
//! their host paths.

use super::{Mount, Slice};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat, openat2};
use rustix::mount::{
    MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount,
    mount_bind, mount_change, mount_remount, move_mount, open_tree, unmount,
};
use rustix::process::pivot_root;
use std::ffi::{CStr, CString};
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

/// The directory for temporary files.
pub(super) const TEMPORARY: &str = "/tmp";

/// The system files that the DNS resolver needs.
const RESOLVER: &[&str] = &["/etc/resolv.conf", "/etc/hosts", "/etc/nsswitch.conf"];
/// The system's CA certificates.
const CA_CERTIFICATES: &[&str] = &[
    "/etc/ssl",
    "/etc/pki",
    "/usr/share/ca-certificates",
    "/usr/local/share/ca-certificates",
];

/// The shared libraries that drivers depend on.
const SYSTEM_LIBRARIES: &[&str] = &[
    "/etc/ld.so.cache",
    "/lib",
    "/lib64",
    "/usr/lib",
    "/usr/lib64",
];

const SAFE: MountFlags = MountFlags::NOSUID
    .union(MountFlags::NODEV)
    .union(MountFlags::NOEXEC);

fn failed<E: ToString>(action: &str, path: &Path) -> impl FnOnce(E) -> io::Error {
    move |error| {
        io::Error::other(format!(
            "cannot {action} `{}`: {}",
            path.display(),
            error.to_string()
        ))
    }
}

pub(super) fn create(slice: &Slice) -> io::Result<()> {
    mount_change(
        "/",
        MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
    )
    .map_err(failed("separate", Path::new("/")))?;
    let libraries = library_mounts(slice);
    let mut mounts = [
        slice.mounts.clone(),
        network_mounts(slice),
        libraries.clone(),
    ]
    .concat();

    // Mount parents before their children.
    mounts.sort();
    // Open all sources before the new root hides them.
    let opened = mounts
        .iter()
        .map(open)
        .collect::<io::Result<Vec<OwnedFd>>>()?;

    let root = slice.mount_point.as_path();
    temporary_directory(root, 16 << 20)?;
    let inside = |path: &Path| -> PathBuf { root.join(path.strip_prefix("/").unwrap_or(path)) };
    for (path, content) in &slice.files {
        let path = inside(path);
        make_private_directory(path.parent().unwrap_or(root))?;
        fs::write(&path, content).map_err(failed("write", &path))?;
        fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    }

    let temporary = inside(Path::new(TEMPORARY));
    fs::create_dir_all(&temporary)?;
    temporary_directory(&temporary, slice.temporary)?;

    for (mount, file) in mounts.iter().zip(opened) {
        let target = inside(&mount.target);
        if !target.exists() {
            let is_directory = File::from(file.try_clone()?).metadata()?.is_dir();
            fs::create_dir_all(if is_directory {
                &target
            } else {
                target.parent().unwrap_or(root)
            })
            .map_err(failed("create", &target))?;
            if !is_directory {
                File::create(&target).map_err(failed("create", &target))?;
            }
        }

        move_mount(
            &file,
            "",
            CWD,
            &target,
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
        )
        .map_err(failed("mount", &mount.target))?;
        let mut flags = MountFlags::BIND | SAFE;
        flags.set(MountFlags::RDONLY, !mount.writable);
        flags.set(MountFlags::NOEXEC, !libraries.contains(mount));
        mount_remount(&target, flags, c"").map_err(failed("protect", &mount.target))?;
    }

    hide(root, slice.hidden.iter().map(|path| inside(path)))?;

    fs::create_dir_all(inside(&slice.root))?;
    std::env::set_current_dir(root)?;
    pivot_root(".", ".").map_err(failed("change the root to", root))?;
    unmount(".", UnmountFlags::DETACH).map_err(failed("leave", Path::new("/")))?;
    mount_remount("/", MountFlags::BIND | MountFlags::RDONLY | SAFE, c"")
        .map_err(failed("protect", Path::new("/")))
}

fn network_mounts(slice: &Slice) -> Vec<Mount> {
    if !slice.network && slice.hosts.is_empty() {
        return Vec::new();
    }

    let resolver = if slice.network { RESOLVER } else { &[] };
    let paths = CA_CERTIFICATES.iter().chain(resolver).map(Path::new);
    let paths = paths.filter(|path| !slice.files.contains_key(*path));
    paths.filter_map(host_mount).collect()
}

fn library_mounts(slice: &Slice) -> Vec<Mount> {
    if slice.drivers.is_empty() {
        return Vec::new();
    }

    let system = SYSTEM_LIBRARIES.iter().map(Path::new);
    let paths = system.chain(slice.drivers.iter().map(PathBuf::as_path));
    paths.filter_map(host_mount).collect()
}

/// Mounts a host path read-only at the same path. `None` if it does not exist.
fn host_mount(path: &Path) -> Option<Mount> {
    let resolved = path.canonicalize().ok()?;
    Some(Mount {
        target: path.to_owned(),
        base: "/".into(),
        path: resolved.strip_prefix("/").ok()?.to_owned(),
        writable: false,
    })
}

/// Covers each path with an empty file or directory from `root`.
fn hide(root: &Path, paths: impl Iterator<Item = PathBuf>) -> io::Result<()> {
    let (directory, file) = (root.join("run/empty"), root.join("run/empty-file"));
    fs::create_dir_all(&directory)?;
    File::create(&file)?;

    for path in paths {
        let cover = match fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => &directory,
            Ok(found) if found.is_file() => &file,
            // A link can only lead to what the slice sees anyway.
            _ => continue,
        };

        mount_bind(cover, &path).map_err(failed("hide", &path))?;
        mount_remount(&path, MountFlags::BIND | SAFE | MountFlags::RDONLY, c"")
            .map_err(failed("protect", &path))?;
    }
    Ok(())
}

/// Opens a mount's source, rejecting symbolic links that escape its base.
fn open(mount: &Mount) -> io::Result<OwnedFd> {
    let source_path = mount.base.join(&mount.path);
    let base = openat(
        CWD,
        &mount.base,
        OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC,
        Mode::empty(),
    )
    .map_err(failed("open", &mount.base))?;

    let path = if mount.path.as_os_str().is_empty() {
        Path::new(".")
    } else {
        &mount.path
    };
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    let file = openat2(
        &base,
        path,
        OFlags::PATH | OFlags::CLOEXEC,
        Mode::empty(),
        resolve,
    )
    .map_err(failed("open", &source_path))?;

    let mut flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH;
    // Read-only mounts are not recursive, because only the top file system could be remounted
    // read-only.
    flags.set(OpenTreeFlags::AT_RECURSIVE, mount.writable);
    open_tree(&file, "", flags).map_err(failed("show", &source_path))
}

/// Mounts a tmpfs of `size` bytes.
fn temporary_directory(path: &Path, size: u64) -> io::Result<()> {
    let options = CString::new(format!("mode=0755,size={size}")).map_err(io::Error::other)?;
    let options: &CStr = &options;
    mount("runi", path, "tmpfs", SAFE, options).map_err(failed("mount", path))
}

fn make_private_directory(path: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    std::os::unix::fs::DirBuilderExt::mode(builder.recursive(true), 0o700);
    builder.create(path).map_err(failed("create", path))
}
