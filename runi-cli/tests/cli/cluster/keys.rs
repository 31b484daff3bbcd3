//! Key rotation, key wrapping and backups, and the runbooks of `docs/guides/runbooks.md`.

use super::ownership::{ROWS, Team, copy};
use super::{Cluster, SERVER, errors};
use age::secrecy::ExposeSecret;
use runi_api::{Credentials, connect, v1 as api};
use runi_cluster::{KeyProtection, join_as_agent};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// Its scenario hashes a column, so its output shows whether the secret has survived.
fn masking_team() -> Team {
    let team = Team::new(
        "ledger",
        "finance",
        &[copy("pay", "in/rows.csv", "out/pay.csv")],
    );
    team.space.write("in/rows.csv", ROWS);
    team.space
        .replace("contracts/row.contract", "string", "string @mask(hash)");
    team.space.replace("Runi.toml", "[env.prod]", "");
    team
}

impl Cluster {
    fn hashes(&self, team: &Team) -> String {
        std::fs::remove_file(team.root().join("out/pay.csv")).ok();
        self.text(team.root(), &["runs", "trigger", "--force", "--wait"]);
        team.space.text("out/pay.csv")
    }

    /// Whether a call works without a refresh.
    fn answers(credentials: &Credentials) -> bool {
        let call = async {
            let mut client = connect(credentials).unwrap();
            client.list_runs(api::ListRunsRequest::default()).await
        };
        Runtime::new().unwrap().block_on(call).is_ok()
    }
}

fn copy_directory(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.unwrap().success());
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(files_below(&path));
        } else if path.is_file() {
            files.push(path);
        }
    }
    files
}

fn assert_no_plaintext(files: &[PathBuf]) {
    let secrets = regex::bytes::Regex::new("PRIVATE KEY|AGE-SECRET-KEY|hunter2").unwrap();
    for file in files {
        assert!(
            !secrets.is_match(&std::fs::read(file).unwrap()),
            "{}",
            file.display()
        );
    }
}

#[test]
fn keys_rotate_while_runs_continue_and_the_leader_is_killed() {
    let team = masking_team();
    let root = team.root();
    let mut cluster = Cluster::new();
    cluster.add_three(root);
    cluster.text(root, &["apply", "--wait"]);
    let (expected, authority) = (
        cluster.hashes(&team),
        cluster.login()["ca_certificate"].clone(),
    );

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let rotations = scope.spawn(|| {
            for _ in 0..8 {
                cluster.text(root, &["cluster", "rotate-keys"]);
                std::thread::sleep(Duration::from_millis(300));
            }
            is_done.store(true, Relaxed);
        });
        while !is_done.load(Relaxed) && !rotations.is_finished() {
            assert_eq!(cluster.hashes(&team), expected);
        }
    });
    assert_ne!(cluster.login()["ca_certificate"], authority);

    let leader = cluster.leader(root);
    let mut rotation = cluster
        .command(root, &["cluster", "rotate-keys"])
        .spawn()
        .unwrap();
    std::thread::sleep(Duration::from_millis(60));
    cluster.kill(&leader);
    rotation.wait().unwrap();

    cluster.wait_for_leader(root, &leader);
    assert_eq!(cluster.hashes(&team), expected);
    assert!(
        cluster
            .text(root, &["cluster", "audit"])
            .contains("to generation 9")
    );
}

#[test]
fn an_agent_that_missed_a_rotation_reconnects() {
    let team = masking_team();
    let root = team.root();
    let mut cluster = Cluster::start(root);
    let token = cluster.text(root, &["cluster", "join-token", "--agent"]);
    let agent = ["cluster", "agent", "--data", "."];
    cluster.add(
        "two",
        root,
        &[&agent[..], &["--join", token.trim()]].concat(),
    );
    cluster.text(root, &["cluster", "drain", "one"]);
    cluster.text(root, &["apply", "--wait"]);
    let expected = cluster.hashes(&team);

    cluster.kill("two");
    for _ in 0..2 {
        cluster.text(root, &["cluster", "rotate-keys"]);
    }
    cluster.add("two", root, &agent);
    assert_eq!(cluster.hashes(&team), expected);
}

#[test]
fn an_older_join_token_does_not_restore_a_rotated_ca() {
    let team = masking_team();
    let root = team.root();
    let cluster = Cluster::start(root);
    let new_token = || cluster.text(root, &["cluster", "join-token", "--agent"]);
    let state = tempfile::tempdir().unwrap();
    let trusted_after_start = |token: &str| {
        let (token, protection) = (token.trim().parse().unwrap(), KeyProtection::None);
        let start = join_as_agent(state.path(), "two", Some(&token), &protection);
        Runtime::new().unwrap().block_on(start).unwrap();
        std::fs::read_to_string(state.path().join("ca.pem")).unwrap()
    };

    let revoked = new_token();
    cluster.text(root, &["cluster", "rotate-keys", "--compromised"]);
    let older = new_token();
    cluster.text(root, &["cluster", "rotate-keys"]);
    let current = trusted_after_start(&new_token());

    assert_eq!(trusted_after_start(&revoked), current);
    assert_eq!(trusted_after_start(&older), current);
}

#[test]
fn a_retried_change_of_keys_or_secrets_takes_effect_once() {
    fn with_key<T>(key: &str, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        let headers = request.metadata_mut();
        headers.insert("idempotency-key", key.parse().unwrap());
        request
    }

    let team = masking_team();
    let cluster = Cluster::start(team.root());
    let set = |value: &'static str| api::SetSecretRequest {
        herd: "finance".to_owned(),
        name: "password".to_owned(),
        value: value.into(),
        ..Default::default()
    };
    let remove = api::RemoveSecretRequest {
        herd: "finance".to_owned(),
        name: "password".to_owned(),
        ..Default::default()
    };

    Runtime::new().unwrap().block_on(async {
        let mut client = connect(&cluster.own_credentials()).unwrap();

        // A late retry must not undo a newer value.
        for (key, version) in [("old", 1), ("new", 2), ("old", 1), ("newest", 3)] {
            let secret = client.set_secret(with_key(key, set(key))).await.unwrap();
            assert_eq!(secret.into_inner().version, version);
        }
        let reused = client.set_secret(with_key("old", set("other"))).await;
        assert_eq!(reused.unwrap_err().code(), tonic::Code::InvalidArgument);

        for _ in 0..2 {
            let removed = client.remove_secret(with_key("remove", remove.clone()));
            assert_eq!(removed.await.unwrap().into_inner().version, 3);
            let keys = client.rotate_keys(with_key("rotate", api::RotateKeysRequest::default()));
            assert_eq!(keys.await.unwrap().into_inner().generation, 2);
        }
    });
}

#[test]
fn a_bootstrap_node_that_missed_a_rotation_keeps_the_credentials() {
    let team = masking_team();
    let root = team.root();
    let mut cluster = Cluster::new();
    cluster.add_three(root);
    cluster.text(root, &["cluster", "status"]);

    cluster.kill("one");
    cluster.wait_for_leader(root, "one");
    cluster.text(root, &["cluster", "rotate-keys"]);
    let before = cluster.login();
    cluster.add("one", root, SERVER);

    assert_eq!(cluster.login()["refresh_token"], before["refresh_token"]);
    assert!(before["refresh_token"].is_string());
}

#[test]
fn runbook_for_a_stolen_server() {
    let team = masking_team();
    let root = team.root();
    let mut cluster = Cluster::new();
    cluster.add_three(root);
    cluster.text(root, &["apply", "--wait"]);
    let expected = cluster.hashes(&team);
    let join_token = cluster.text(root, &["cluster", "join-token"]);
    let before = cluster.own_credentials();
    let token = cluster
        .text(root, &["cluster", "auth", "token"])
        .trim()
        .to_owned();
    let scoped = Credentials {
        token,
        ..before.clone()
    };
    assert!(Cluster::answers(&scoped));

    cluster.kill("three");
    let mut thief = Cluster::new();
    copy_directory(&cluster.state("three"), &thief.state("stolen"));

    cluster.text(root, &["cluster", "remove", "three"]);
    cluster.text(root, &["cluster", "rotate-keys", "--compromised"]);
    cluster.store_secret(root, "finance/new");
    assert_eq!(cluster.hashes(&team), expected);

    let audit = cluster.text(root, &["cluster", "audit"]);
    for record in [
        "removed the node `three`",
        "keys compromised",
        "to generation 3",
    ] {
        assert!(audit.contains(record), "{record}: {audit}");
    }

    // Nothing that the old keys have signed is accepted.
    assert!(!Cluster::answers(&before) && !Cluster::answers(&scoped));
    let joined = cluster.attempt(
        root,
        "four",
        &[SERVER, &["--join", join_token.trim()]].concat(),
    );
    assert!(!joined.status.success());

    // The thief has the old CA, and can make an administrator and certificates with it.
    let stolen = thief.state("stolen");
    let restore = [
        "cluster",
        "restore",
        stolen.to_str().unwrap(),
        "--name",
        "two",
        "--state",
    ];
    let restored = thief
        .command(root, &restore)
        .arg(thief.state("two"))
        .output()
        .unwrap();
    assert!(restored.status.success(), "{}", errors(&restored));
    thief.add("two", root, SERVER);
    assert!(
        !thief
            .text(root, &["cluster", "secret", "list"])
            .contains("new")
    );

    let (real, forged) = (cluster.own_credentials(), thief.own_credentials());
    assert!(Cluster::answers(&real) && Cluster::answers(&forged));
    let (token, address) = (forged.token, forged.address);
    assert!(!Cluster::answers(&Credentials {
        token,
        ..real.clone()
    }));
    // Clients do not mistake it for the cluster, either.
    assert!(!Cluster::answers(&Credentials { address, ..real }));

    let mut rejoin = cluster.command(root, SERVER);
    let rejoined = rejoin
        .arg("--state")
        .arg(cluster.state("three"))
        .output()
        .unwrap();
    assert!(
        errors(&rejoined).contains("was removed"),
        "{}",
        errors(&rejoined)
    );
}

#[test]
fn runbook_for_a_lost_quorum() {
    let team = masking_team();
    let root = team.root();
    let mut cluster = Cluster::new();
    cluster.add_three(root);
    cluster.text(root, &["apply", "--wait"]);
    cluster.add_account(root, "ada");
    cluster.text(root, &["cluster", "auth", "remove", "ada"]);
    let expected = cluster.hashes(&team);

    let survivor = cluster.leader(root);
    for name in ["one", "two", "three"] {
        cluster.kill(name);
    }

    let state = cluster.state(&survivor);
    let restore = [
        "cluster",
        "restore",
        state.to_str().unwrap(),
        "--name",
        "four",
        "--state",
    ];
    let restored = cluster
        .command(root, &restore)
        .arg(cluster.state("four"))
        .output()
        .unwrap();
    assert!(restored.status.success(), "{}", errors(&restored));
    cluster.add("four", root, SERVER);

    let token = cluster.text(root, &["cluster", "join-token"]);
    cluster.add("five", root, &[SERVER, &["--join", token.trim()]].concat());
    assert_eq!(
        cluster.addresses(root).into_keys().collect::<Vec<_>>(),
        ["five", "four"]
    );
    assert_eq!(cluster.hashes(&team), expected);
    assert!(
        cluster
            .text(root, &["cluster", "audit"])
            .contains("removed the account `ada`")
    );
}

#[test]
fn a_wrapped_key_protects_a_stolen_state_directory() {
    let team = masking_team();
    let root = team.root();
    let mut cluster = Cluster::new();

    // This stands in for a KMS, which is unreachable while its file is missing.
    let kms = root.join("kms");
    team.space.write("kms", "");
    let cipher = format!("test -e '{}' && tr 'A-Za-z' 'N-ZA-Mn-za-m'", kms.display());
    let commands = [
        "--key-wrap-command",
        &cipher,
        "--key-unwrap-command",
        &cipher,
    ];
    let up = [SERVER, &commands].concat();

    cluster.add("one", root, &up);
    cluster.text(root, &["apply", "--wait"]);
    cluster.store_secret(root, "finance/password");
    let expected = cluster.hashes(&team);
    cluster.kill("one");
    assert_no_plaintext(&files_below(&cluster.state("one")));

    let (state, copy) = (cluster.state("one"), cluster.state("copy"));
    let (state, copy) = (state.to_str().unwrap(), copy.to_str().unwrap());
    cluster.rejects(root, &[SERVER, &["--state", state]].concat(), "is wrapped");
    cluster.rejects(
        root,
        &["cluster", "restore", state, "--state", copy],
        "is wrapped",
    );

    std::fs::remove_file(&kms).unwrap();
    let start = [&up[..], &["--state", state]].concat();
    cluster.rejects(root, &start, "`--key-unwrap-command` failed");

    team.space.write("kms", "");
    cluster.add("one", root, &up);
    assert_eq!(cluster.hashes(&team), expected);
}

#[test]
fn a_passphrase_wraps_the_key_of_an_existing_node() {
    let team = masking_team();
    let root = team.root();
    let mut cluster = Cluster::start(root);
    cluster.kill("one");

    let passphrase = cluster.passphrase_file();
    let up = [SERVER, &["--key-passphrase-file", &passphrase]].concat();
    cluster.add("one", root, &up);
    cluster.kill("one");

    std::fs::write(&passphrase, "wrong").unwrap();
    let state = cluster.state("one");
    let start = [&up[..], &["--state", state.to_str().unwrap()]].concat();
    cluster.rejects(root, &start, "does not unlock");
}

#[test]
fn scheduled_backups_are_encrypted_and_restore_the_cluster() {
    let team = masking_team();
    let root = team.root();
    let (identity, stranger) = (age::pq::Identity::generate(), age::pq::Identity::generate());
    let recipient = identity.to_public().to_string();
    team.space
        .write("identity", identity.to_string().expose_secret());
    team.space
        .write("stranger", stranger.to_string().expose_secret());

    let mut cluster = Cluster::new();
    let schedule = [
        "--backup-dir",
        "backups",
        "--backup-recipient",
        &recipient,
        "--backup-every",
        "1s",
        "--backup-keep",
        "2",
    ];
    cluster.add("one", root, &[SERVER, &schedule].concat());
    cluster.text(root, &["apply", "--wait"]);
    cluster.store_secret(root, "finance/password");
    let expected = cluster.hashes(&team);

    let backups = || {
        let mut files = files_below(&root.join("backups"));
        files.retain(|file| !file.file_name().unwrap().to_str().unwrap().starts_with('.'));
        files.sort();
        files
    };
    let (old, start) = (backups(), Instant::now());
    while backups().len() != 2 || backups().iter().any(|file| old.contains(file)) {
        assert!(start.elapsed() < super::TIMEOUT);
        std::thread::sleep(Duration::from_millis(100));
    }
    cluster.kill("one");
    assert_no_plaintext(&backups());

    let (newest, state) = (backups().pop().unwrap(), cluster.state("two"));
    let restore = |identity| {
        let (backup, state) = (newest.to_str().unwrap(), state.to_str().unwrap());
        [
            "cluster",
            "restore",
            backup,
            "--identity",
            identity,
            "--name",
            "two",
            "--state",
            state,
        ]
    };
    cluster.rejects(root, &restore("stranger"), "No matching keys");
    let start = ["--state", state.to_str().unwrap()];
    cluster.rejects(root, &[SERVER, &start].concat(), "did not finish");
    cluster.text(root, &restore("identity"));
    cluster.add("two", root, SERVER);

    let audit = cluster.text(root, &["cluster", "audit"]);
    assert!(audit.contains("restored the cluster"), "{audit}");
    assert!(cluster.text(root, &["plan"]).contains("! pay"));
    assert_eq!(cluster.hashes(&team), expected);
    assert!(!cluster.text(root, &["plan"]).contains("! pay"));
}

#[test]
fn an_access_token_refreshes_itself_until_its_account_is_removed() {
    let team = masking_team();
    let root = team.root();
    let cluster = Cluster::start(root);
    cluster.add_account(root, "ada");
    let first = cluster.token_of("ada");

    // The expiry time is a part of the token, and is authenticated.
    let parts: Vec<&str> = first.split('.').collect();
    let left = parts[1].parse::<i64>().unwrap() - chrono::Utc::now().timestamp();
    assert!((1..=3600).contains(&left));
    let with = |token: &str| Credentials {
        token: token.to_owned(),
        ..cluster.own_credentials()
    };
    assert!(Cluster::answers(&with(&first)));
    assert!(!Cluster::answers(&with(
        &first.replace(parts[1], "4102444800")
    )));

    let create = async {
        let request = api::CreateTokenRequest {
            seconds: 86_400,
            ..Default::default()
        };
        connect(&with(&first)).unwrap().create_token(request).await
    };
    let derived = Runtime::new()
        .unwrap()
        .block_on(create)
        .unwrap()
        .into_inner();
    let expires = derived.description.unwrap().expires.unwrap().seconds;
    assert!(expires <= chrono::Utc::now().timestamp() + 3600);

    cluster.text(root, &["cluster", "rotate-keys", "--compromised"]);
    assert!(!Cluster::answers(&with(&first)));
    cluster.expect(
        "ada",
        root,
        &["cluster", "auth", "can-i", "read", "finance"],
        1,
        "no: ",
    );
    let second = cluster.token_of("ada");
    assert!(Cluster::answers(&with(&second)));

    cluster.text(root, &["cluster", "auth", "remove", "ada"]);
    assert!(!Cluster::answers(&with(&second)));
}
