//! What every command does outside of a workspace, with a misspelled name, in a read-only directory,
//! with a closed pipe and after Ctrl-C. The commands and their arguments come from the help.

#![cfg(unix)]

use crate::help::{examples, helps, needs_cluster};
use crate::support::{CommandResult, Space, git};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// The commands whose first example serves until it is stopped, or uses a directory of the host.
const SERVERS: &[&str] = &[
    "up",
    "dashboard",
    "executor",
    "lsp",
    "watch",
    "cluster restore",
];

/// The commands that succeed in an empty directory.
const STANDALONE: &[&str] = &["init", "docs", "explain", "completions", "repl"];

struct DocumentedCommand {
    /// Such as `contract hash`.
    name: String,
    /// The arguments of each example, without redirections.
    examples: Vec<Vec<String>>,
}

static COMMANDS: LazyLock<Vec<DocumentedCommand>> = LazyLock::new(|| {
    let arguments = |example: &str| -> Vec<String> {
        let words = example.split(' ').skip(1);
        words
            .take_while(|word| !["<", ">", "|", "&&"].contains(word))
            .map(str::to_owned)
            .collect()
    };

    let commands = helps().into_iter().filter(|(name, _)| !name.is_empty());
    commands
        .map(|(name, help)| DocumentedCommand {
            name: name.join(" "),
            examples: examples(&help).into_iter().map(arguments).collect(),
        })
        .collect()
});

/// The name and the first example of each command that ends by itself.
fn first_examples() -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    COMMANDS
        .iter()
        .filter(|command| !SERVERS.contains(&command.name.as_str()))
        .filter_map(|command| {
            let args = command.examples.first()?.iter().map(String::as_str);
            Some((command.name.as_str(), args.collect()))
        })
}

fn is_local(args: &[&str]) -> bool {
    !needs_cluster(&format!("runi {}", args.join(" ")))
}

/// Runs a command as a user whose keys are in `home`, and who has never used a cluster.
fn run_as_new_user(command: &mut Command, home: &Space, args: &[&str]) -> CommandResult {
    command
        .env("HOME", home.root())
        .env("XDG_STATE_HOME", home.root())
        .env("RUNI_KEY_PASSPHRASE", "correct horse")
        .env_remove("XDG_CONFIG_HOME")
        .env_remove("RUNI_CLUSTER")
        .env_remove("RUNI_ENV");
    CommandResult::new(command.output().unwrap(), args)
}

#[track_caller]
fn assert_documented_exit(name: &str, done: &CommandResult) {
    assert!(
        matches!(done.code, Some(0..=4)),
        "{name}: {:?}\n{}",
        done.code,
        done.stderr
    );
}

#[test]
fn outside_of_a_workspace_every_command_explains_itself_and_writes_nothing() {
    let home = Space::empty();
    for (name, args) in first_examples() {
        let space = Space::empty();

        let done = run_as_new_user(&mut space.command(&args), &home, &args);

        if STANDALONE.contains(&name) {
            done.exits(0);
        } else {
            assert!(matches!(done.code, Some(2 | 4)), "{name}: {}", done.stderr);
            // The next step is in a `help:` line, or the message names a flag.
            let has_next_step = done.stderr.contains("help") || done.stderr.contains("`--");
            assert!(has_next_step, "{name}: {}", done.stderr);
            assert!(space.files("").is_empty(), "{name}");
        }
    }
}

#[test]
fn every_misspelled_command_gets_a_suggestion() {
    let space = Space::empty();
    for command in COMMANDS.iter() {
        // A word after `runi runs` can also be a scenario.
        if command.name.starts_with("runs ") {
            continue;
        }
        let misspelled = format!("{}x", command.name);
        let args: Vec<&str> = misspelled.split(' ').collect();
        let word = command.name.rsplit(' ').next().unwrap();

        space
            .runi(&args)
            .exits(2)
            .stderr_has(&[&format!("'{word}'")]);
    }
}

#[test]
fn every_misspelled_name_gets_a_suggestion() {
    const TYPOS: &[(&str, &str)] = &[
        ("clean-orders", "claen-orders"),
        ("OrderRaw", "OrderRwa"),
        ("Order", "Odrer"),
        ("AddSize", "AddSzie"),
        ("empty", "emtpy"),
        ("prod", "prdo"),
        ("amount", "amuont"),
        ("data/orders.csv", "data/odrers.csv"),
    ];
    let space = Space::orders();
    space.write("Runi.toml", space.text("Runi.toml") + "\n[env.prod]\n");
    let space = space.committed();
    git(space.root(), &["tag", "v1.2.0"]);
    space.runi(&["run"]).exits(0);

    for command in COMMANDS.iter() {
        for (correct, typo) in TYPOS {
            let mut examples = command.examples.iter().map(|example| {
                let words = example.iter().map(String::as_str);
                words
                    .map(|word| if word == *correct { *typo } else { word })
                    .collect::<Vec<&str>>()
            });
            let Some(args) = examples.find(|args| args.contains(typo) && is_local(args)) else {
                continue;
            };
            // These examples define a new name, or need something else that is missing.
            let unsuitable = ["--name", "--type", "--connection", "alice"];
            if unsuitable.iter().any(|word| args.contains(word)) {
                continue;
            }

            let done = space.runi(&args);

            assert!(
                matches!(done.code, Some(2 | 4)),
                "{args:?}: {}",
                done.stderr
            );
            done.stderr_has(&["did you mean", correct]);
        }
    }
}

#[test]
fn a_closed_pipe_causes_no_crash() {
    let (original, home) = (Space::orders().committed(), Space::empty());
    for (name, args) in first_examples().filter(|(_, args)| is_local(args)) {
        let space = original.copied();
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = space.command(&args);
        command.stdout(writer.try_clone().unwrap()).stderr(writer);

        let done = run_as_new_user(&mut command, &home, &args);

        assert_documented_exit(name, &done);
        assert_eq!(space.leftovers(), Vec::<String>::new(), "{name}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn show_and_test_work_in_a_read_only_workspace() {
    use crate::support::{skip, unprivileged_command};

    let (fresh, used) = (Space::orders(), Space::orders());
    let probe = unprivileged_command(&fresh, &["--version"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return skip("`setpriv` is not installed");
    }
    used.runi(&["run"]).exits(0);
    let (home, temporary) = (Space::empty(), Space::empty());

    let cases: [(&Space, &[&str]); 4] = [
        (&fresh, &["show", "AddSize"]),
        (&fresh, &["test"]),
        (&used, &["show", "sizes", "--output"]),
        (&used, &["test"]),
    ];
    for (space, args) in cases {
        let chmod = |mode: &str| {
            let mut chmod = Command::new("chmod");
            chmod.args(["-R", mode]).arg(space.root());
            assert!(chmod.status().unwrap().success());
        };
        let mut command = unprivileged_command(space, args);
        command.env("TMPDIR", temporary.root());

        chmod("a-w");
        let done = run_as_new_user(&mut command, &home, args);
        chmod("u+w");

        done.exits(0);
        assert_eq!(std::fs::read_dir(temporary.root()).unwrap().count(), 0);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn in_a_read_only_workspace_every_command_works_or_names_a_next_step() {
    use crate::support::{skip, unprivileged_command};

    let (space, home) = (Space::orders().committed(), Space::empty());
    let probe = unprivileged_command(&space, &["--version"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return skip("`setpriv` is not installed");
    }
    let chmod = |mode: &str| {
        let mut chmod = Command::new("chmod");
        chmod.args(["-R", mode]).arg(space.root());
        assert!(chmod.status().unwrap().success());
    };
    chmod("a-w");

    for (name, args) in first_examples().filter(|(_, args)| is_local(args)) {
        let done = run_as_new_user(&mut unprivileged_command(&space, &args), &home, &args);

        assert_documented_exit(name, &done);
        if done.code == Some(4) {
            done.stderr_has(&["help: "]);
        }
    }

    chmod("u+w");
    let private_keys = home.files("runi/keys");
    assert!(private_keys.is_empty(), "{private_keys:?}");
}

#[test]
fn ctrl_c_exits_with_130_and_removes_an_unfinished_file() {
    let space = Space::orders();
    let args = [
        "synth",
        "OrderRaw",
        "--rows",
        "10000000",
        "--out",
        "new/rows.csv",
    ];
    let mut command = space.command(&args);
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    let deadline = Instant::now() + Duration::from_secs(120);
    while space.files("new").is_empty() {
        assert!(child.try_wait().unwrap().is_none() && Instant::now() < deadline);
        std::thread::sleep(Duration::from_millis(10));
    }

    crate::faults::signal(&child, "-INT");

    CommandResult::new(child.wait_with_output().unwrap(), &args)
        .exits(130)
        .stderr_has(&["error: interrupted"]);
    assert!(space.files("new").is_empty());
}
