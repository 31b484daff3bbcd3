//! A listing never silently omits the files behind a symbolic link.

use super::csv_at;
use runi_io::source::SourceSpec;
use runi_io::source::local::list_files;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::path::Path;
use tempfile::TempDir;

const DANGLING: &str = "is a symbolic link whose target does not exist";
const DIRECTORY: &str = "is a symbolic link to a directory";

fn workspace() -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for name in ["in/1.csv", "in/a/1.csv", "in/_old/1.csv", "other/1.csv"] {
        let path = root.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "id\n1\n").unwrap();
    }
    root
}

/// The number of files, or the error message.
fn count_files(root: &Path, pattern: &str) -> Result<usize, String> {
    let location = csv_at(pattern);
    let files = list_files(&SourceSpec::of("rows", &location, None, root));
    files.map(|files| files.len()).map_err(|it| it.to_string())
}

#[test]
fn a_link_that_may_hide_matching_files_is_an_error() {
    let cases = [
        ("in/2.csv", "nowhere", "in", DANGLING),
        ("in/2.csv", "nowhere", "in/*.csv", DANGLING),
        ("in/2.csv", "nowhere", "in/2.csv", DANGLING),
        ("in/b", "nowhere", "in", DANGLING),
        ("in/b", "nowhere", "in/*/*.csv", DANGLING),
        ("in/b", "nowhere", "in/b/*.csv", DANGLING),
        ("in/b", "../other", "in", DIRECTORY),
        ("in/b", "../other", "in/*/*.csv", DIRECTORY),
        ("in/b", "../other", "in/{a/1,b/1}.csv", DIRECTORY),
        ("in/a/b", "../../other", "in/**/*.csv", DIRECTORY),
        ("in/b", "_old", "in", DIRECTORY),
        ("in/b", ".", "in/*/*.csv", DIRECTORY),
        ("in/b", "a", "in/**/b/*.csv", DIRECTORY),
        ("in/b", "a", "in/[bc]/*.csv", DIRECTORY),
    ];

    for (link, target, pattern, expected) in cases {
        let root = workspace();
        symlink(target, root.path().join(link)).unwrap();

        let error = count_files(root.path(), pattern).unwrap_err();
        let expected = format!("`{link}` {expected}");
        assert!(error.contains(&expected), "{pattern}: {error}");
    }
}

#[test]
fn a_link_that_hides_no_matching_file_is_harmless() {
    let cases = [
        ("in/b", "nowhere", "in/*.csv", 1),
        ("in/b", "../other", "in/*.csv", 1),
        ("in/b", "../other", "in/a*/*.csv", 1),
        ("in/b", "../other", "in/b/*.csv", 1),
        ("in/_b", "../other", "in", 2),
        ("in/.#1.csv", "nowhere", "in", 2),
        ("in/latest", "a", "in", 2),
        ("in/latest", "a", "in/*/*.csv", 1),
        ("in/a/up", "..", "in", 2),
    ];

    for (link, target, pattern, files) in cases {
        let root = workspace();
        symlink(target, root.path().join(link)).unwrap();

        let found = count_files(root.path(), pattern);
        assert_eq!(found, Ok(files), "{link} in {pattern}");
    }
}

#[test]
fn a_special_file_is_an_error_only_if_it_matches() {
    let root = workspace();
    UnixListener::bind(root.path().join("in/control.sock")).unwrap();
    assert_eq!(count_files(root.path(), "in"), Ok(2));

    UnixListener::bind(root.path().join("in/2.csv")).unwrap();
    for pattern in ["in", "in/*.csv"] {
        let error = count_files(root.path(), pattern).unwrap_err();
        assert!(error.contains("`in/2.csv` is a pipe, a socket"), "{error}");
    }
}
