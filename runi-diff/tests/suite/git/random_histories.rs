//! Compares the results for random histories with those of `git diff` and `git merge-base`.

use crate::git::test_repository::{TestRepository, changed, commit_side};
use runi_diff::git::GitSide;
use std::collections::BTreeSet;

/// A random number generator with the same results on every machine.
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub(crate) fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % limit as u64).unwrap()
    }
}

const PATHS: [&str; 9] = [
    "contracts/a.contract",
    "contracts/a/b.contract",
    "contracts/a/c.contract",
    "contracts/a.b/x.contract",
    "contracts/z.contract",
    "features/one.dsl",
    "features/deep/er/two.dsl",
    "Runi.toml",
    "README.md",
];

fn edit_files(repo: &TestRepository, random: &mut Random) {
    for _ in 0..=random.below(3) {
        let path = PATHS[random.below(PATHS.len())];
        if path != "Runi.toml" && random.below(3) == 0 && repo.path(path).exists() {
            repo.remove(path);
        } else {
            repo.write(path, format!("# {}\n", random.below(5)));
        }
    }
}

/// A repository with random branches and merges, and the ids of its commits in the order of their
/// creation.
pub(crate) fn random_history(seed: u64, commits: usize) -> (TestRepository, Vec<String>) {
    let mut random = Random::new(seed);
    let repo = TestRepository::with_files(&[]);
    let mut all = vec![repo.git(&["rev-parse", "HEAD"])];
    for i in 0..commits {
        match random.below(4) {
            0 => {
                let from = &all[random.below(all.len())];
                repo.git(&["checkout", "--quiet", "-B", &format!("b{i}"), from]);
            }
            1 => {
                let other = &all[random.below(all.len())];
                if !repo
                    .try_git(&["merge-base", "--is-ancestor", other, "HEAD"])
                    .status
                    .success()
                {
                    all.push(repo.merge(other));
                }
                continue;
            }
            _ => {}
        }
        edit_files(&repo, &mut random);
        all.push(repo.commit(&format!("commit {i}")));
    }
    (repo, all)
}

/// The changed workspace files according to `git diff`.
fn git_diff(repo: &TestRepository, args: &[&str]) -> BTreeSet<String> {
    let mut command = vec!["diff", "--no-renames", "--name-status"];
    command.extend(args);
    command.extend(["--", "Runi.toml", "contracts", "features"]);
    repo.git(&command)
        .lines()
        .map(|line| line.replace('\t', " "))
        .collect()
}

#[test]
fn changed_files_match_git_diff() {
    for seed in 0..4 {
        let (repo, commits) = random_history(seed, 24);
        let mut random = Random::new(seed + 100);
        let repository = repo.open();
        for _ in 0..25 {
            let (a, b) = (
                &commits[random.below(commits.len())],
                &commits[random.below(commits.len())],
            );
            let found: BTreeSet<String> = changed(
                &repository,
                &commit_side(&repository, a),
                &commit_side(&repository, b),
            )
            .unwrap()
            .into_iter()
            .collect();
            assert_eq!(found, git_diff(&repo, &[a, b]), "seed {seed}: {a} {b}");
        }
        for round in 0..6 {
            edit_files(&repo, &mut random);
            if round % 2 == 0 {
                repo.git(&["add", PATHS[0].split('/').next().unwrap()]);
            }
            let base = &commits[random.below(commits.len())];
            let side = commit_side(&repository, base);
            let index: BTreeSet<String> = changed(&repository, &side, &GitSide::Index)
                .unwrap()
                .into_iter()
                .collect();
            assert_eq!(
                index,
                git_diff(&repo, &["--cached", base]),
                "seed {seed}, index against {base}"
            );
            // `git diff` does not list untracked files, so they are added to the index.
            repo.git(&["add", "--all", "--intent-to-add"]);
            let working_copy: BTreeSet<String> = changed(&repository, &side, &GitSide::WorkingCopy)
                .unwrap()
                .into_iter()
                .collect();
            assert_eq!(
                working_copy,
                git_diff(&repo, &[base]),
                "seed {seed}, working copy against {base}"
            );
        }
    }
}

#[test]
fn merge_bases_match_git() {
    for seed in 10..14 {
        let (repo, commits) = random_history(seed, 40);
        let repository = repo.open();
        let mut random = Random::new(seed + 100);
        for _ in 0..30 {
            let (a, b) = (
                &commits[random.below(commits.len())],
                &commits[random.below(commits.len())],
            );
            let (one, other) = (
                repository.resolve(a).unwrap(),
                repository.resolve(b).unwrap(),
            );
            let found = repository.merge_base(&one, &other).unwrap().id.to_string();
            let all = repo.git(&["merge-base", "--all", a, b]);
            assert!(
                all.lines().any(|base| base == found),
                "seed {seed}: {a} {b}: {found} is not among {all}"
            );
        }
    }
}
