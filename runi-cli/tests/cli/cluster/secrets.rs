//! Looks for the value of a secret wherever it could leak, and asks for it as another herd.

use super::blocking_server::BlockingServer;
use super::placement::team;
use super::processes::eventually;
use super::{Cluster, SERVER, TIMEOUT};
use crate::support::Space;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use runi_api::v1::{self as api, order};
use runi_api::{Credentials, LoginsClient, connect, secure_channel};
use runi_cluster::KeyProtection;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use tonic::{Code, Request, Status, Streaming};

const CANARY: &str = "canary-7b3e91d04c";

/// The canary as text, in Base64, and as the lists of numbers of JSON and of `Debug`.
fn forms() -> [String; 4] {
    let bytes = CANARY.as_bytes();
    let inner = |list: String| list.trim_matches(['[', ']']).to_owned();
    [
        CANARY.to_owned(),
        STANDARD.encode(&bytes[..15]),
        inner(json!(bytes).to_string()),
        inner(format!("{bytes:?}")),
    ]
}

fn assert_hidden(location: &str, text: &str) {
    assert!(
        !forms().iter().any(|form| text.contains(form)),
        "the secret is in {location}: {text}"
    );
}

/// A server without data, and the node `agent`, whose run has the canary and waits at the gate.
/// Both print all that they can.
fn running(gate: &BlockingServer, root: &Path) -> Cluster {
    let mut cluster = Cluster::new();
    let home = cluster.home.path().to_owned();
    let start = |cluster: &mut Cluster, name, arguments: &[&str]| {
        let mut command = cluster.command(&home, arguments);
        command.arg("-vvv");
        // The files of a protected process belong to root. That has to differ from the files of
        // other processes.
        if fs::metadata("/proc/self").unwrap().uid() == 0 {
            command.gid(65534);
        }
        cluster.start_node(command, name, arguments);
    };
    start(&mut cluster, "one", SERVER);
    let token = cluster.text(
        root,
        &["cluster", "join-token", "--agent", "--herd", "team"],
    );
    start(
        &mut cluster,
        "agent",
        &[
            "cluster",
            "agent",
            "--join",
            token.trim(),
            "--data",
            root.to_str().unwrap(),
        ],
    );
    let value = tempfile::NamedTempFile::new().unwrap();
    fs::write(&value, CANARY).unwrap();
    assert!(
        cluster
            .command(root, &["cluster", "secret", "set", "team/key"])
            .stdin(value.reopen().unwrap())
            .output()
            .unwrap()
            .status
            .success()
    );
    cluster.text(root, &["apply"]);
    gate.wait_for_run();
    cluster
}

#[test]
fn no_process_log_or_file_shows_a_secret() {
    let gate = BlockingServer::closed();
    let space = gate.space();
    let root = space.root();
    let cluster = running(&gate, root);
    let [outer, inner] = cluster.slice("agent");
    for (name, process) in [
        ("server", cluster.process("one")),
        ("agent", cluster.process("agent")),
        ("outer", outer),
        ("inner", inner),
    ] {
        let path = |file: &str| format!("/proc/{process}/{file}");
        assert_hidden(name, &fs::read_to_string(path("cmdline")).unwrap());
        match fs::read(path("environ")) {
            Ok(variables) => assert_hidden(name, &String::from_utf8_lossy(&variables)),
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::PermissionDenied, "{name}"),
        }
        let limits = fs::read_to_string(path("limits")).unwrap();
        let core = limits
            .lines()
            .find_map(|line| line.strip_prefix("Max core file size"))
            .unwrap();
        assert_eq!(
            core.split_whitespace().collect::<Vec<_>>(),
            ["0", "0", "bytes"],
            "{name}"
        );
        // Linux shows in this way that a process is not dumpable. The directory keeps the owner of
        // the process.
        let owner = |file: &str| {
            fs::metadata(path(file))
                .map(|found| (found.uid(), found.gid()))
                .unwrap()
        };
        assert!(
            owner("mem") == (0, 0) && owner("") != (0, 0),
            "{name} is dumpable"
        );
    }

    gate.open();
    let run = eventually("the end of the run", || cluster.ended_run(root));
    assert_eq!(run["state"], "SUCCEEDED", "{run}");
    assert!(
        cluster
            .text(root, &["runs", "why", "copy"])
            .contains("sending `secret://team/key` to `agent`")
    );
    for command in [
        &["runs", "logs", "copy"][..],
        &["runs", "ps", "--format", "json"],
        &["cluster", "audit"],
        &["cluster", "secret", "list"],
    ] {
        assert_hidden(command[0], &cluster.text(root, command));
    }
    // The logs of the nodes are among these files.
    assert!(["one.log", "agent.log"].iter().all(|log| {
        fs::read_to_string(cluster.home.path().join(log))
            .unwrap()
            .contains("Ready")
    }));
    let found = Command::new("grep")
        .args(["-rlF", &forms().join("\n")])
        .args([cluster.home.path(), root])
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
}

/// The workspace of another herd, in which `eve` may do everything. Its scenario needs the secret
/// `rival/key`.
fn rival() -> Space {
    let space = team(&[("steal", "memory=500MiB")]);
    fs::remove_file(space.path("herds/team.herd")).unwrap();
    space.replace("Runi.toml", "team", "rival");
    space.replace("features/all.dsl", "@herd(team)", "@herd(rival)");
    space.write(
        "contracts/row.contract",
        "Contract: Row\n  id  string  @pii(email) @mask(hash)\n",
    );
    let roles =
        "[roles]\nowner = { members = [\"@eve\"], can = [\"run\", \"approve\", \"secrets\"] }\n";
    space.write(
        "herds/rival.herd",
        format!("name = \"rival\"\n{roles}[masking]\nkey = \"secret://rival/key\"\n"),
    );
    space
}

#[test]
fn another_herd_does_not_get_a_secret() {
    let gate = BlockingServer::closed();
    let (space, rival) = (gate.space(), rival());
    let root = space.root();
    let cluster = running(&gate, root);
    cluster.add_account(root, "eve");
    let listed: Value =
        serde_json::from_str(&cluster.text(root, &["runs", "ps", "--format", "json"])).unwrap();
    let victim = &listed[0]["lastRun"];
    cluster.text(rival.root(), &["apply"]);
    ask_with_commands(&cluster, &rival, victim["id"].as_str().unwrap());
    ask_with_scenarios(&cluster, &rival);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(ask_as_agent(&cluster, root, victim, &gate));
}

fn ask_with_commands(cluster: &Cluster, rival: &Space, run: &str) {
    let rejected = |arguments: &[&str], reason: &str| {
        let (code, text) = cluster.run_as("eve", rival.root(), arguments);
        assert!(code != 0 && text.contains(reason), "{arguments:?}: {text}");
    };
    rejected(
        &["cluster", "secret", "rotate", "team/key", "--force"],
        "no role in the herd `team`",
    );
    rejected(
        &["cluster", "secret", "remove", "team/key"],
        "no role in the herd `team`",
    );
    rejected(&["runs", "logs", run], "no run");
    rejected(&["runs", "why", run], "no run");
    rejected(
        &[
            "cluster",
            "backup",
            "copy.backup",
            "--passphrase-file",
            "Runi.toml",
        ],
        "only administrators",
    );
    rejected(
        &["cluster", "join-token", "--agent", "--herd", "team"],
        "only administrators",
    );
    for name in ["team/key", "rival/../team/key"] {
        let mut set = cluster.command(rival.root(), &["cluster", "secret", "set", name]);
        set.env("RUNI_CLUSTER", cluster.account("eve"))
            .stdin(fs::File::open(rival.path("Runi.toml")).unwrap());
        assert!(!set.output().unwrap().status.success(), "{name}");
    }
    let (code, listed) = cluster.run_as("eve", rival.root(), &["cluster", "secret", "list"]);
    assert!(code == 0 && !listed.contains("team"), "{listed}");
}

fn ask_with_scenarios(cluster: &Cluster, rival: &Space) {
    let rejected = |reason: &str| {
        let (code, text) = cluster.run_as("eve", rival.root(), &["apply", "--remove"]);
        assert!(code != 0 && text.contains(reason), "{reason}: {text}");
    };
    rival.replace("herds/rival.herd", "secret://rival/", "secret://team/");
    rejected("belongs to another herd");
    // It takes the name of the herd.
    rival.write(
        "herds/team.herd",
        rival
            .text("herds/rival.herd")
            .replace("\"rival\"", "\"team\""),
    );
    rival.replace("features/all.dsl", "@herd(rival)", "@herd(team)");
    rejected("no role in the herd `team`");
    cluster.rejects(
        rival.root(),
        &["plan"],
        "the herd `team` belongs to the workspace `team`",
    );
    // It takes the name of the workspace, too.
    fs::remove_file(rival.path("herds/rival.herd")).unwrap();
    rival.replace("Runi.toml", "rival", "team");
    rejected("no role in a herd of the workspace `team`");
}

fn code<T>(answer: Result<T, Status>) -> Code {
    answer.map_or_else(|status| status.code(), |_| Code::Ok)
}

/// The next run that an agent gets. `None` if the cluster closes the connection before.
async fn next_start(orders: &mut Streaming<api::Order>) -> Option<api::Start> {
    loop {
        if let Some(order::Order::Start(start)) = tokio::time::timeout(TIMEOUT, orders.message())
            .await
            .unwrap()
            .unwrap()?
            .order
        {
            return Some(start);
        }
    }
}

/// Whoever has a node of the other herd can make any call with its certificate.
async fn ask_as_agent(cluster: &Cluster, root: &Path, victim: &Value, gate: &BlockingServer) {
    let join_token = cluster
        .text(
            root,
            &["cluster", "join-token", "--agent", "--herd", "rival"],
        )
        .trim()
        .parse()
        .unwrap();
    let state = tempfile::tempdir().unwrap();
    assert!(
        runi_cluster::join_as_agent(
            state.path(),
            "agent",
            Some(&join_token),
            &KeyProtection::None
        )
        .await
        .is_err(),
        "it has taken the name of an agent"
    );
    let state = tempfile::tempdir().unwrap();
    let (identity, servers) = runi_cluster::join_as_agent(
        state.path(),
        "thief",
        Some(&join_token),
        &KeyProtection::None,
    )
    .await
    .unwrap();
    let mut agents = identity.agent_client(&servers[0]).unwrap();
    let text = |field: &str| victim[field].as_str().unwrap().to_owned();
    let attempt = api::Attempt {
        run: text("id"),
        number: 1,
    };

    // It says that it is the other agent, and that it has its run and the data of all herds.
    let offer = api::RegisterRequest {
        name: "agent".to_owned(),
        capacity: Some(api::Resources {
            cpu_milli: 64_000,
            memory: 64 << 30,
            io: 0,
        }),
        active: vec![attempt.clone()],
        herds: vec!["*".to_owned(), "team".to_owned()],
        ..api::RegisterRequest::default()
    };
    let mut orders = agents.register(offer).await.unwrap().into_inner();
    let own = next_start(&mut orders).await.unwrap();
    assert_eq!(own.run.unwrap().herd, "rival");
    assert_eq!(
        own.secrets.keys().collect::<Vec<_>>(),
        ["secret://rival/key"]
    );
    own.secrets.values().for_each(|value| {
        assert_hidden("a secret of the same name", &String::from_utf8_lossy(value))
    });

    let artifact = api::GetArtifactRequest {
        digest: text("artifact"),
    };
    assert_eq!(
        code(agents.get_artifact(artifact.clone()).await),
        Code::PermissionDenied
    );
    // Only a server can forward a call.
    let mut forged = Request::new(artifact);
    let marker = "1".parse().unwrap();
    forged.metadata_mut().insert("runi-forwarded", marker);
    assert_eq!(code(agents.get_artifact(forged).await), Code::Unavailable);
    // After this report, the run would be placed again.
    let state = api::run::State::Cancelled.into();
    let report = api::ReportEndRequest {
        attempt: Some(attempt),
        state,
        ..api::ReportEndRequest::default()
    };
    assert_eq!(
        code(agents.report_end(report).await),
        Code::FailedPrecondition
    );
    let administrator = api::CreateAccountRequest {
        name: "intruder".to_owned(),
        admin: true,
        ..api::CreateAccountRequest::default()
    };
    assert_eq!(
        code(agents.create_administrator(administrator).await),
        Code::PermissionDenied
    );

    ask_with_run_token(cluster, own.token, text("id")).await;

    // The next run does not go to it, although no other node can take it.
    gate.open();
    cluster.text(root, &["cluster", "drain", "agent", "--wait"]);
    cluster.text(root, &["runs", "trigger"]);
    cluster.wait_for(root, &["runs", "why", "copy"], |why| {
        why.contains("waiting for a data directory for the herd `team`")
    });
    cluster.text(root, &["cluster", "remove", "thief"]);
    assert!(next_start(&mut orders).await.is_none());
}

async fn ask_with_run_token(cluster: &Cluster, token: String, run: String) {
    // The token of its run is only for other systems.
    let credentials = Credentials {
        token: token.clone(),
        ..cluster.own_credentials()
    };
    let mut client = connect(&credentials).unwrap();
    assert_eq!(
        code(
            client
                .list_secrets(api::ListSecretsRequest::default())
                .await
        ),
        Code::Unauthenticated
    );
    assert_eq!(
        code(
            client
                .read_log(api::ReadLogRequest {
                    id: run,
                    follow: false
                })
                .await
        ),
        Code::Unauthenticated
    );
    let mut logins = LoginsClient::new(
        secure_channel(&credentials.address, &credentials.ca_certificate).unwrap(),
    );
    let login = api::LogInRequest {
        id_token: token,
        signing_key: String::new(),
    };
    assert_eq!(code(logins.log_in(login).await), Code::PermissionDenied);
}
