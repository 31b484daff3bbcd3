//! Tokens: what they say, what narrow ones can do, and how they end.

use super::placement::team;
use super::{Cluster, TIMEOUT};
use crate::login::new_key;
use crate::support::Space;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, encode};
use runi_api::{Credentials, audience, connect, v1 as api};
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tonic::{Code, Status};

/// The scenario `ours` is in the herd `team`, which has these roles, and `theirs` is in `other`,
/// where `ada` may run.
pub(super) fn two_herds(roles: &str) -> Space {
    let space = team(&[("ours", "memory=500MiB"), ("theirs", "memory=500MiB")]);
    space.replace(
        "features/all.dsl",
        "@herd(team)\nScenario: theirs",
        "@herd(other)\nScenario: theirs",
    );
    space.write(
        "herds/team.herd",
        format!("name = \"team\"\n[roles]\n{roles}\n"),
    );
    space.write(
        "herds/other.herd",
        "name = \"other\"\n[roles]\nowner = { members = [\"@ada\"], can = [\"run\"] }\n",
    );
    space
}

const ADA_RUNS: &str = "owner = { members = [\"@ada\"], can = [\"run\"] }";

fn claims(token: &str) -> Value {
    serde_json::from_slice(
        &URL_SAFE_NO_PAD
            .decode(token.split('.').nth(1).unwrap())
            .unwrap(),
    )
    .unwrap()
}

impl Cluster {
    pub(super) fn token_of(&self, name: &str) -> String {
        let login: Value =
            serde_json::from_slice(&std::fs::read(self.account(name)).unwrap()).unwrap();
        login["token"].as_str().unwrap().to_owned()
    }

    /// The unscoped token of an account, as the API lists it.
    fn account_token(&self, account: &str) -> api::Token {
        let credentials = self.own_credentials();
        let list = patiently(async || {
            let mut client = connect(&credentials).unwrap();
            client.list_tokens(api::ListTokensRequest {}).await
        });
        let tokens = Runtime::new()
            .unwrap()
            .block_on(list)
            .unwrap()
            .into_inner()
            .tokens;
        let own = tokens
            .into_iter()
            .find(|it| it.account == account && it.can.is_empty());
        own.unwrap()
    }

    /// Lets an account create a scoped token, which [`Self::run_as`] knows as `name`. Returns its
    /// id.
    pub(super) fn narrow(
        &self,
        account: &str,
        root: &Path,
        name: &str,
        options: &[&str],
    ) -> String {
        let out = self.account(name);
        let (code, text) = self.run_as(
            account,
            root,
            &[
                &["cluster", "auth", "token", "--out", out.to_str().unwrap()],
                options,
            ]
            .concat(),
        );
        assert_eq!(code, 0, "{text}");
        claims(&self.token_of(name))["jti"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Runs a command that must end with this code, and print this text.
    pub(super) fn expect(
        &self,
        account: &str,
        root: &Path,
        arguments: &[&str],
        code: i32,
        part: &str,
    ) {
        let (found, text) = self.run_as(account, root, arguments);
        assert!(
            found == code && text.contains(part),
            "{account} {arguments:?}: {found} {text}"
        );
    }

    fn accepts(&self, token: &str) -> bool {
        let credentials = Credentials {
            token: token.to_owned(),
            ..self.own_credentials()
        };
        let call = patiently(async || {
            connect(&credentials)
                .unwrap()
                .list_runs(api::ListRunsRequest::default())
                .await
        });
        let answer = Runtime::new().unwrap().block_on(call);
        answer
            .map_err(|status| assert_eq!(status.code(), Code::Unauthenticated, "{status}"))
            .is_ok()
    }

    /// The keys that everybody can read.
    fn public_keys(&self) -> Value {
        let Credentials {
            address,
            ca_certificate,
            ..
        } = self.own_credentials();
        let roots = [ureq::tls::Certificate::from_pem(ca_certificate.as_bytes()).unwrap()];
        let tls = ureq::tls::TlsConfig::builder()
            .root_certs(roots.into())
            .build();
        let agent = ureq::Agent::config_builder()
            .tls_config(tls)
            .proxy(None)
            .build()
            .new_agent();
        let mut answer = agent
            .get(format!("https://{address}/.well-known/jwks.json"))
            .call()
            .unwrap();
        serde_json::from_str(&answer.body_mut().read_to_string().unwrap()).unwrap()
    }
}

#[test]
fn a_narrow_token_does_no_more_than_it_says_and_its_account_can() {
    let space = two_herds(ADA_RUNS);
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    cluster.add_account(root, "ada");
    cluster.narrow("ada", root, "reader", &["--for", "1h"]);
    cluster.expect("reader", root, &["runs", "ps"], 0, "theirs");
    cluster.expect(
        "reader",
        root,
        &["runs", "trigger", "ours"],
        1,
        "this token lacks the permission",
    );
    cluster.narrow(
        "ada",
        root,
        "script",
        &[
            "--herd", "team", "--can", "run", "--can", "approve", "--for", "1h",
        ],
    );
    cluster.expect(
        "script",
        root,
        &["runs", "trigger", "ours", "--wait"],
        0,
        "Succeeded",
    );
    cluster.expect(
        "script",
        root,
        &["runs", "trigger", "theirs"],
        2,
        "has no scenario `theirs`",
    );
    cluster.expect(
        "script",
        root,
        &["runs", "trigger"],
        1,
        "not valid for the herd `other`",
    );
    cluster.expect(
        "script",
        root,
        &["cluster", "auth", "can-i", "read", "other"],
        1,
        "not valid for the herd `other`",
    );
    assert!(
        !cluster
            .run_as("script", root, &["runs", "ps"])
            .1
            .contains("theirs")
    );
    cluster.expect(
        "script",
        root,
        &["cluster", "audit", "--herd", "team"],
        1,
        "`ada` has no role",
    );
    cluster.expect(
        "script",
        root,
        &["cluster", "auth", "token"],
        1,
        "cannot create other tokens",
    );
    cluster.expect(
        "ada",
        root,
        &["cluster", "auth", "token", "--for", "2d"],
        2,
        "at most one day",
    );
    cluster.expect(
        "ada",
        root,
        &["cluster", "auth", "token", "--can", "fly"],
        2,
        "`approve`",
    );

    check_scoped_tokens_of_an_administrator(&cluster, &space);
}

fn check_scoped_tokens_of_an_administrator(cluster: &Cluster, space: &Space) {
    let root = space.root();

    // That of an administrator works in its herds, and nowhere else.
    cluster.text(
        root,
        &[
            "cluster",
            "auth",
            "add",
            "boss",
            "--admin",
            "--days",
            "1",
            "--out",
            cluster.account("boss").to_str().unwrap(),
        ],
    );
    cluster.narrow(
        "boss",
        root,
        "deploy",
        &["--herd", "team", "--can", "approve", "--for", "1d"],
    );
    assert_eq!(
        claims(&cluster.token_of("deploy"))["exp"],
        cluster.account_token("boss").expires.unwrap().seconds,
        "it outlives its parent"
    );
    for forbidden in [
        &["cluster", "auth", "list"][..],
        &["cluster", "audit"],
        &["cluster", "join-token"],
        &["cluster", "auth", "add", "eve", "--out", "eve.json"],
    ] {
        cluster.expect("deploy", root, forbidden, 1, "only administrators");
    }
    space.write("herds/new.herd", "name = \"new\"\n");
    cluster.narrow("boss", root, "wide", &["--can", "approve", "--for", "1h"]);
    cluster.expect("wide", root, &["apply"], 1, "only administrators");
    std::fs::remove_file(space.path("herds/new.herd")).unwrap();
    cluster.expect(
        "script",
        root,
        &["runs", "logs", "ours"],
        1,
        "this token lacks the permission `read:logs`",
    );
    // What the account loses, the token loses.
    space.replace("herds/team.herd", "\"run\"", "\"read\"");
    cluster.expect("deploy", root, &["apply"], 0, "herd team");
    cluster.expect(
        "script",
        root,
        &["runs", "trigger", "ours"],
        1,
        "`ada` has no role",
    );
    space.replace("herds/other.herd", "@ada", "@eve");
    cluster.expect(
        "deploy",
        root,
        &["apply"],
        1,
        "not valid for the herd `other`",
    );
}

#[test]
fn a_token_ends_at_once_when_it_is_revoked() {
    let space = two_herds(ADA_RUNS);
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    ["ada", "bob"]
        .iter()
        .for_each(|name| cluster.add_account(root, name));
    let [first, second, _] = ["first", "second", "third"]
        .map(|name| cluster.narrow("ada", root, name, &["--herd", "team", "--for", "1h"]));
    let works = |name: &str| cluster.accepts(&cluster.token_of(name));
    cluster.expect("ada", root, &["cluster", "auth", "tokens"], 0, &first);
    check_strangers_cannot_revoke(&cluster, root, &first);

    // A call that goes on keeps the limits of its token, and ends with it.
    let runtime = Runtime::new().unwrap();
    let credentials = Credentials {
        token: cluster.token_of("first"),
        ..cluster.own_credentials()
    };
    let watch = async {
        connect(&credentials)
            .unwrap()
            .watch_runs(api::WatchRunsRequest::default())
            .await
    };
    let mut changes = runtime.block_on(watch).unwrap().into_inner();
    let mut next = || {
        runtime.block_on(async {
            tokio::time::timeout(TIMEOUT, changes.message())
                .await
                .unwrap()
        })
    };
    cluster.text(root, &["runs", "trigger", "theirs", "--wait"]);
    cluster.text(root, &["runs", "trigger", "ours", "--wait"]);
    assert_eq!(next().unwrap().unwrap().run.unwrap().scenario, "ours");
    cluster.expect(
        "ada",
        root,
        &["cluster", "auth", "revoke", &first],
        0,
        "Revoked",
    );
    assert!(!works("first") && works("second"));
    assert_eq!(
        std::iter::repeat_with(next)
            .find_map(Result::err)
            .unwrap()
            .code(),
        Code::Unauthenticated
    );

    cluster.expect(
        "second",
        root,
        &["cluster", "auth", "revoke", &second],
        0,
        "Revoked",
    );
    assert!(!works("second") && works("third"));
    cluster.text(
        root,
        &[
            "cluster",
            "auth",
            "revoke",
            &cluster.account_token("ada").id,
        ],
    );
    assert!(!works("ada") && !works("third"));
    assert!(
        !cluster
            .text(root, &["cluster", "auth", "tokens"])
            .contains(" ada ")
    );
    cluster.narrow("bob", root, "last", &["--for", "1h"]);
    cluster.text(root, &["cluster", "auth", "remove", "bob"]);
    assert!(!works("last"));
    assert_eq!(
        cluster
            .run(
                root,
                &[
                    "cluster",
                    "auth",
                    "revoke",
                    &cluster.account_token("one").id
                ]
            )
            .status
            .code(),
        Some(1)
    );
    assert!(
        cluster
            .text(root, &["cluster", "audit"])
            .contains(&format!("`ada` revoked the token {first}"))
    );
}

fn check_strangers_cannot_revoke(cluster: &Cluster, root: &Path, first: &str) {
    for stranger in ["bob", "second"] {
        assert!(
            !cluster
                .run_as(stranger, root, &["cluster", "auth", "tokens"])
                .1
                .contains(first)
        );
        cluster.expect(
            stranger,
            root,
            &["cluster", "auth", "revoke", first],
            2,
            "no valid token",
        );
    }
}

#[test]
fn crafted_tokens_are_rejected() {
    let space = Space::empty();
    let root = space.root();
    let (cluster, other) = (Cluster::start(root), Cluster::start(root));
    let create = |cluster: &Cluster, time: &str| {
        cluster
            .text(
                root,
                &["cluster", "auth", "token", "--herd", "team", "--for", time],
            )
            .trim()
            .to_owned()
    };
    let token = create(&cluster, "1h");
    assert!(cluster.accepts(&token));

    // Others can verify it with the public key, and a cloud does not take it for the token of a
    // run.
    let keys = cluster.public_keys();
    let key =
        DecodingKey::from_jwk(&serde_json::from_value::<JwkSet>(keys.clone()).unwrap().keys[0])
            .unwrap();
    let verify = |audience: &str| {
        let mut validation = Validation::new(Algorithm::ES256);
        validation.set_audience(&[audience]);
        decode::<Value>(&token, &key, &validation).map(|data| data.claims)
    };
    let said = verify(&audience(&cluster.own_credentials().ca_certificate)).unwrap();
    assert!(
        said["herds"] == json!(["team"]) && said["sub"].as_str().unwrap().starts_with("account:"),
        "{said}"
    );
    assert!(verify("runi").is_err());

    let parts: Vec<&str> = token.split('.').collect();
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let changed = |name: &str, value: Value| {
        let mut claims = said.clone();
        claims[name] = value;
        [parts[0], &part(&claims), parts[2]].join(".")
    };
    let shared = EncodingKey::from_secret(keys["keys"][0].to_string().as_bytes()).unwrap();
    let crafted = [
        ("audience", changed("aud", "runi".into())),
        ("herd", changed("herds", json!(["other"]))),
        ("actions", changed("can", json!(["apply:herd"]))),
        ("account", changed("sub", "account:ada".into())),
        ("time", changed("exp", u32::MAX.into())),
        (
            "none",
            [&part(&json!({ "alg": "none" })), parts[1], ""].join("."),
        ),
        ("no signature", [parts[0], parts[1], ""].join(".")),
        (
            "HS256",
            encode(&Header::new(Algorithm::HS256), &said, &shared).unwrap(),
        ),
        (
            "another key",
            encode(&Header::new(Algorithm::ES256), &said, &new_key()).unwrap(),
        ),
        ("another cluster", create(&other, "1h")),
        ("its id", said["jti"].as_str().unwrap().to_owned()),
        ("its hash", blake3::hash(token.as_bytes()).to_string()),
    ];
    for (what, token) in crafted {
        assert!(!cluster.accepts(&token), "{what}");
    }
    let (short, start) = (create(&cluster, "1s"), Instant::now());
    while cluster.accepts(&short) {
        assert!(start.elapsed() < TIMEOUT, "it does not expire");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn another_leader_knows_when_tokens_end() {
    let space = Space::empty();
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add_three(root);
    cluster.add_account(root, "ada");
    let long = cluster.narrow("ada", root, "long", &["--for", "1h"]);
    let line = |cluster: &Cluster| {
        let listed = cluster.text(root, &["cluster", "auth", "tokens"]);
        listed
            .lines()
            .find(|line| line.contains(&long))
            .unwrap()
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    };
    let before = line(&cluster);
    let short = cluster.narrow("ada", root, "short", &["--for", "3s"]);
    let leader = cluster.leader(root);
    cluster.kill(&leader);
    cluster.wait_for_leader(root, &leader);
    cluster.wait_for(root, &["cluster", "auth", "tokens"], |listed| {
        !listed.contains(&short)
    });
    assert_eq!(line(&cluster), before);
    cluster.expect("short", root, &["runs", "ps"], 4, "has expired");
    cluster.expect("long", root, &["runs", "ps"], 0, "");
    // If the leader changes meanwhile, the command repeats its call, and finds no token.
    cluster.run(root, &["cluster", "auth", "revoke", &long]);
    cluster.expect("long", root, &["runs", "ps"], 4, "was revoked");
}

#[test]
fn each_server_knows_at_once_that_a_token_is_created_or_revoked() {
    let space = Space::empty();
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add_three(root);
    let addresses = cluster.addresses(root);
    Runtime::new().unwrap().block_on(async {
        for address in addresses.values().cycle().take(30) {
            let own = Credentials {
                address: address.clone(),
                ..cluster.own_credentials()
            };
            let mut admin = connect(&own).unwrap();
            let new =
                patiently(async || admin.create_token(api::CreateTokenRequest::default()).await)
                    .await
                    .unwrap()
                    .into_inner();
            let mut script = connect(&Credentials {
                token: new.token,
                ..own
            })
            .unwrap();
            patiently(async || script.get_status(api::GetStatusRequest {}).await)
                .await
                .unwrap();
            let request = api::RevokeTokenRequest {
                id: new.description.unwrap().id,
            };
            // A repeated call finds no token.
            let _ = patiently(async || admin.revoke_token(request.clone()).await).await;
            let rejected = patiently(async || script.get_status(api::GetStatusRequest {}).await)
                .await
                .unwrap_err();
            assert_eq!(rejected.code(), Code::Unauthenticated);
        }
    });
}

/// Repeats a call while the servers elect a leader.
async fn patiently<T>(mut call: impl AsyncFnMut() -> Result<T, Status>) -> Result<T, Status> {
    let start = Instant::now();
    loop {
        match call().await {
            Err(status) if matches!(status.code(), Code::Unavailable | Code::Unknown) => {
                assert!(start.elapsed() < TIMEOUT, "{status}")
            }
            answer => return answer,
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn no_plan_and_no_hint_names_a_scenario_of_another_herd() {
    let space = two_herds("owner = { members = [\"@bob\"], can = [\"run\", \"approve\"] }");
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    cluster.add_account(root, "bob");
    let trigger = |name: &str| {
        let credentials = Credentials {
            token: cluster.token_of("bob"),
            ..cluster.own_credentials()
        };
        let request = api::StartRunsRequest {
            workspace: "team".to_owned(),
            scenarios: vec![name.to_owned()],
            ..Default::default()
        };
        Runtime::new().unwrap().block_on(async {
            connect(&credentials)
                .unwrap()
                .start_runs(request)
                .await
                .unwrap_err()
                .message()
                .to_owned()
        })
    };
    assert!(trigger("our").contains("did you mean `ours`") && !trigger("their").contains("theirs"));
    space.replace("features/all.dsl", "theirs", "renamed");
    let (_, plan) = cluster.run_as("bob", root, &["plan"]);
    assert!(
        plan.contains("(hidden)") && !plan.contains("theirs"),
        "{plan}"
    );
    cluster.expect(
        "bob",
        root,
        &["apply", "--remove"],
        1,
        "no role in the herd `other`",
    );
}

#[test]
fn a_repeated_request_needs_the_role_again() {
    let space = two_herds(ADA_RUNS);
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    cluster.add_account(root, "ada");
    let trigger = || {
        let credentials = Credentials {
            token: cluster.token_of("ada"),
            ..cluster.own_credentials()
        };
        let request = api::StartRunsRequest {
            workspace: "team".to_owned(),
            scenarios: vec!["ours".to_owned()],
            ..Default::default()
        };
        let mut request = tonic::Request::new(request);
        request
            .metadata_mut()
            .insert("idempotency-key", "one".parse().unwrap());
        Runtime::new().unwrap().block_on(async {
            connect(&credentials)
                .unwrap()
                .start_runs(request)
                .await
                .map(drop)
        })
    };
    trigger().unwrap();
    space.replace("herds/team.herd", "@ada", "@bob");
    cluster.text(root, &["apply"]);
    assert_eq!(trigger().unwrap_err().code(), Code::PermissionDenied);
}

#[test]
fn the_first_server_replaces_its_revoked_credentials_while_another_one_leads() {
    let space = Space::empty();
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add_three(root);
    let old = cluster.own_credentials().token;
    cluster.add_admin(root, "ada");
    cluster.run_as(
        "ada",
        root,
        &[
            "cluster",
            "auth",
            "revoke",
            &cluster.account_token("one").id,
        ],
    );
    assert!(!cluster.accepts(&old));
    cluster.kill("one");
    cluster.expect("ada", root, &["cluster", "auth", "tokens"], 0, "ada");
    cluster.add("one", root, &["up", "--listen", "127.0.0.1:0"]);
    let start = Instant::now();
    while cluster.own_credentials().token == old {
        assert!(start.elapsed() < TIMEOUT);
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(
        cluster
            .text(root, &["cluster", "auth", "tokens"])
            .contains("ada")
    );
}

#[test]
fn a_herd_that_the_cluster_does_not_have_gets_a_warning() {
    let space = two_herds(ADA_RUNS);
    let root = space.root();
    let cluster = Cluster::start(root);
    let set = |name: &str| {
        let output = cluster.set_secret(root, name);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(
        set("team/key").contains("no herd `team`; this takes effect once `runi apply` adds it")
    );
    cluster.text(root, &["apply"]);
    assert!(
        set("taem/key").contains("no herd `taem`; did you mean `team`?")
            && !set("team/key").contains("no herd")
    );
    ["ada", "eve"]
        .iter()
        .for_each(|name| cluster.add_account(root, name));
    let token = [
        "cluster", "auth", "token", "--herd", "team", "--herd", "othre",
    ];
    cluster.expect(
        "ada",
        root,
        &token,
        0,
        "no herd `othre` that you can see; did you mean `other`?",
    );
    cluster.expect(
        "eve",
        root,
        &token,
        0,
        "no herd `othre` that you can see; this takes effect",
    );
    cluster.expect(
        "eve",
        root,
        &token,
        0,
        "no herd `team` that you can see; this takes effect",
    );
}
