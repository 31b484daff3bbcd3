//! Tests of `runi_diff::git` with all kinds of repositories, including malicious ones. Many results
//! are compared with those of `git`.

mod changed_files;
mod discover;
mod history;
mod random_histories;
mod revisions;
mod test_repository;
mod trees;
mod workspaces;
