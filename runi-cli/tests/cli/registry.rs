//! Registries on the network, also those that fail. `tests/oracles/artifacts` uses a real one.

mod server;

use crate::artifact_policies::bump;
use crate::artifacts::{User, production, workspace};
use crate::support::{CommandResult, Space};
use serde_json::Value;
use server::{Answer, Registry};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// A registry, and a workspace whose artifact is signed.
fn signed(user: &User) -> (Registry, Space, String) {
    let (registry, space) = (Registry::start(), workspace(user));
    user.runi(&space, &["artifact", "sign"]).exits(0);
    let address = format!("oci://{}/acme", registry.address);
    (registry, space, address)
}

#[test]
fn an_artifact_travels_through_a_registry_that_sometimes_fails() {
    let user = User::new();
    let (registry, space, address) = signed(&user);
    registry.fail(|number, _| match number % 7 {
        3 => Some(Answer::Status(500)),
        5 => Some(Answer::Status(429)),
        _ => None,
    });
    user.runi(&space, &["publish", "--to", &address])
        .exits(0)
        .stderr_has(&["Published orders 1.0.0"]);
    registry.works();
    user.runi(&space, &["publish", "--to", &address])
        .exits(0)
        .stderr_has(&["Unchanged"]);
    assert_eq!(
        (registry.count("PUT"), registry.tags()),
        (0, vec!["1.0.0".to_owned()])
    );

    let production = production(&space);
    registry.fail(|number, request| {
        (number % 5 == 4 && request.contains("/blobs/")).then_some(Answer::Half)
    });
    user.runi(
        &production,
        &["artifact", "pull", &format!("{address}/orders")],
    )
    .exits(0);
    user.runi(
        &production,
        &["run", "--artifact", "orders", "--policy", "trusted.toml"],
    )
    .exits(0);
    registry.works();
    let direct = format!("{address}/orders:1.0.0");
    user.runi(
        &production,
        &["artifact", "verify", &direct, "--policy", "trusted.toml"],
    )
    .exits(0)
    .stdout_has(&["ok      tests"]);
}

#[test]
fn an_interrupted_push_shows_nothing_and_continues() {
    let user = User::new();
    let (registry, space, address) = signed(&user);
    let publish = |code: i32| {
        user.runi(&space, &["publish", "--to", &address])
            .exits(code)
    };
    registry.fail(|_, _| Some(Answer::Status(401)));
    publish(4).stderr_has(&["E1107", "docker login"]);
    // The connection is lost after some uploads.
    registry.fail(|_, request| {
        (request.starts_with("PUT") && request.contains("manifests/1.0.0"))
            .then_some(Answer::Status(403))
    });
    publish(4).stderr_has(&["E1107"]);
    assert_eq!(registry.tags(), Vec::<String>::new());
    let uploads = || registry.count("POST /v2/acme/orders/");
    let before = uploads();
    registry.works();
    publish(0).stderr_has(&["Published"]);
    assert!(before > 5 && uploads() == 0, "{before}");
}

#[test]
fn a_concurrently_published_version_stays() {
    let user = User::new();
    let (registry, space, address) = signed(&user);
    let other = b"{}".to_vec();
    registry
        .state
        .lock()
        .unwrap()
        .content
        .insert("orders/manifests/1.0.0".to_owned(), other.clone());
    // The other artifact appears after the first upload.
    let is_uploading = AtomicBool::new(false);
    registry.fail(move |_, request| {
        let uploading = is_uploading.fetch_or(request.starts_with("POST"), Ordering::Relaxed);
        (!uploading && request.ends_with("manifests/1.0.0")).then_some(Answer::Status(404))
    });
    user.runi(&space, &["publish", "--to", &address])
        .exits(1)
        .stderr_has(&["E1105"]);
    assert_eq!(
        registry.state.lock().unwrap().content["orders/manifests/1.0.0"],
        other
    );
}

#[test]
fn endless_responses_are_rejected() {
    let user = User::new();
    let (registry, space, address) = signed(&user);
    user.runi(&space, &["publish", "--to", &address]).exits(0);
    registry
        .state
        .lock()
        .unwrap()
        .content
        .insert("orders/manifests/1.0.0".to_owned(), vec![b' '; 5 << 20]);
    user.runi(
        &space,
        &["artifact", "verify", &format!("{address}/orders:1.0.0")],
    )
    .exits(4)
    .stderr_has(&["E1107", "more than 4194304 bytes"]);
}

#[test]
fn a_registry_on_the_network_can_be_searched() {
    let user = User::new();
    let (registry, space, address) = signed(&user);
    // Somebody who may not write the catalog can publish nevertheless.
    registry.fail(|_, request| {
        (request.starts_with("P") && request.contains("/catalog/")).then_some(Answer::Status(403))
    });
    user.runi(&space, &["publish", "--to", &address])
        .exits(0)
        .stderr_has(&["Published", "will not find"]);
    // New signatures travel, too.
    user.runi(&space, &["artifact", "sign", &format!("{address}/orders")])
        .exits(0);
    let search = |text: &str| {
        user.runi(
            &space,
            &[
                "artifact", "search", text, "--in", &address, "--format", "json",
            ],
        )
        .exits(0)
        .array()
    };
    assert_eq!(search("amount"), Vec::<serde_json::Value>::new());
    registry.works();
    user.runi(&space, &["publish", "--to", &address])
        .exits(0)
        .stderr_has(&["Unchanged"]);
    let found = search("amount");
    assert!(
        found
            .iter()
            .any(|found| found["contract"] == "OrderRaw" && found["version"] == "1.0.0"),
        "{found:?}"
    );
    assert_eq!(search("nothing like this"), Vec::<serde_json::Value>::new());
    // What is already listed is not sent again.
    registry.works();
    user.runi(&space, &["publish", "--to", &address]).exits(0);
    assert_eq!(registry.count("P"), 0);
}

#[test]
fn a_registry_cannot_send_something_else() {
    let user = User::new();
    let (registry, space, address) = signed(&user);
    user.runi(&space, &["publish", "--to", &address]).exits(0);
    let target = Space::empty();
    let pull = |reference: &str| {
        user.runi(
            &target,
            &[
                "artifact",
                "pull",
                &format!("{address}/{reference}"),
                "--out",
                "copy",
            ],
        )
    };
    pull("orders:3.0.0").exits(4).stderr_has(&["E1102"]);
    assert!(!target.exists("copy"));
    registry.fail(|_, request| {
        (request.starts_with("GET") && request.contains("/blobs/")).then_some(Answer::Changed)
    });
    assert!(matches!(pull("orders").code, Some(1 | 4)));
    registry.works();
    // An old artifact gets a newer tag.
    let old = registry.state.lock().unwrap().content["orders/manifests/1.0.0"].clone();
    registry
        .state
        .lock()
        .unwrap()
        .content
        .insert("orders/manifests/2.0.0".to_owned(), old.clone());
    pull("orders").exits(1).stderr_has(&["E1101", "2.0.0"]);
    let wrong = format!("orders/manifests/sha256:{}", "0".repeat(64));
    registry.state.lock().unwrap().content.insert(wrong, old);
    assert!(matches!(
        pull(&format!("orders@sha256:{}", "0".repeat(64))).code,
        Some(1 | 4)
    ));
    assert!(!target.exists("copy/index.json"));
    pull("orders:1.0.0").exits(0);
    assert_eq!(
        target.text("copy/oci-layout"),
        r#"{"imageLayoutVersion":"1.0.0"}"#
    );
}

#[test]
fn only_localhost_gets_a_password_in_clear_text() {
    let user = User::new();
    let (proxy, space) = (Registry::start(), Space::empty());
    let args = ["artifact", "pull", "oci://127.evil.example/acme/orders"];
    let mut command = user.command(&space, &args);
    command.envs([
        ("RUNI_REGISTRY", "127.evil.example"),
        ("RUNI_REGISTRY_USER", "ann"),
        ("RUNI_REGISTRY_PASSWORD", "secret"),
    ]);
    command.envs(
        ["http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"]
            .map(|name| (name, format!("http://{}", proxy.address))),
    );
    CommandResult::new(
        command
            .env_remove("no_proxy")
            .env_remove("NO_PROXY")
            .output()
            .unwrap(),
        &args,
    )
    .exits(4);
    assert!(
        proxy.count("CONNECT") > 0 && proxy.count("GET") == 0,
        "{:?}",
        proxy.state.lock().unwrap().requests
    );
}

#[test]
fn faults_of_a_registry_are_not_ignored() {
    let user = User::new();
    let (registry, space, address) = signed(&user);
    let publish = |code: i32| {
        user.runi(&space, &["publish", "--to", &address])
            .exits(code)
    };
    for method in ["POST", "PUT"] {
        registry.fail(move |_, request| {
            (request.starts_with(method) && request.contains("/uploads/"))
                .then_some(Answer::Status(404))
        });
        publish(4).stderr_has(&["E1107", "404"]);
        assert_eq!(registry.tags(), Vec::<String>::new());
    }
    for wait in ["3600", "Fri, 01 Jan 2100 00:00:00 GMT"] {
        registry.fail(move |_, request| request.starts_with("POST").then_some(Answer::Busy(wait)));
        publish(4).stderr_has(&["E1107", "try again in"]);
        assert_eq!(registry.count("POST"), 1);
    }
    registry.fail(|number, _| (number % 4 == 3).then_some(Answer::Busy("0")));
    publish(0);

    registry.works();
    let tag = "orders/manifests/1.0.0";
    let mut manifest: Value =
        serde_json::from_slice(&registry.state.lock().unwrap().content[tag]).unwrap();
    manifest["layers"][0]["size"] = 1_000_000_000_000_u64.into();
    registry
        .state
        .lock()
        .unwrap()
        .content
        .insert(tag.to_owned(), manifest.to_string().into_bytes());
    user.runi(
        &space,
        &["artifact", "verify", &format!("{address}/orders")],
    )
    .exits(1)
    .stderr_has(&["E1101", "the limit is"]);
    assert_eq!(registry.count("GET /v2/acme/orders/blobs"), 0);
}

#[test]
fn all_pages_of_tags_and_signatures_are_read() {
    let user = User::new();
    let (registry, space, address) = signed(&user);
    registry.state.lock().unwrap().has_referrers = true;
    user.runi(&space, &["publish", "--to", &address]).exits(0);
    bump(&space, "1.0.0", "1.0.1");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    user.runi(&space, &["publish", "--to", &address]).exits(0);
    user.runi(
        &space,
        &["artifact", "verify", &format!("{address}/orders")],
    )
    .exits(0)
    .stderr_has(&["orders 1.0.1"]);
    // A registry with the interface for signatures needs no tag for them.
    assert!(
        registry
            .state
            .lock()
            .unwrap()
            .content
            .keys()
            .all(|path| !path.contains("sha256-"))
    );
}

#[test]
fn a_killed_push_shows_nothing_and_continues() {
    let user = User::new();
    let (registry, space, address) = signed(&user);
    // The registry holds back its answer to an upload until the process is dead.
    let (barrier, uploads) = (Arc::new(std::sync::Barrier::new(2)), Mutex::new(0));
    let shared = Arc::clone(&barrier);
    registry.fail(move |_, request| {
        let mut uploads = uploads.lock().unwrap();
        *uploads += usize::from(request.starts_with("PUT"));
        if *uploads == 8 && request.starts_with("PUT") {
            shared.wait();
            shared.wait();
        }
        None
    });
    let mut child = user
        .command(&space, &["publish", "--to", &address])
        .spawn()
        .unwrap();
    barrier.wait();
    child.kill().unwrap();
    child.wait().unwrap();
    barrier.wait();
    assert_eq!(registry.tags(), Vec::<String>::new());
    user.runi(&space, &["publish", "--to", &address])
        .exits(0)
        .stderr_has(&["Published"]);
    user.runi(
        &space,
        &["artifact", "verify", &format!("{address}/orders")],
    )
    .exits(0);
}

#[test]
fn a_dry_run_says_what_a_registry_would_get() {
    let user = User::new();
    let (registry, space, address) = signed(&user);
    crate::publish::dry_runs_tell_the_truth(&user, &space, &address);
    // To sign does not use the network unasked.
    space.write(
        "Runi.toml",
        format!(
            "{}\n[publish]\nregistry = \"{address}\"\n",
            space.text("Runi.toml")
        ),
    );
    bump(&space, "1.0.0", "1.0.1");
    registry.works();
    user.runi(&space, &["artifact", "sign"]).exits(0);
    assert_eq!(registry.count(""), 0);
}

#[test]
fn a_password_is_exchanged_for_a_token() {
    let user = User::new();
    let (registry, space, address) = signed(&user);
    registry.state.lock().unwrap().has_tokens = true;
    let args = ["publish", "--to", &address];
    let proxy = Registry::start();
    let cases = [
        ("wrong", None, 4, "docker login"),
        ("secret", Some("192.0.2.1"), 4, "`https://`"),
        ("secret", None, 0, "Published"),
    ];
    for (password, token_host, code, result) in cases {
        registry.state.lock().unwrap().token_host = token_host;
        let mut command = user.command(&space, &args);
        command
            .env("RUNI_REGISTRY", registry.address.to_string())
            .env("RUNI_REGISTRY_USER", "ann")
            .env("RUNI_REGISTRY_PASSWORD", password);
        command.envs(
            ["http_proxy", "HTTP_PROXY"].map(|name| (name, format!("http://{}", proxy.address))),
        );
        CommandResult::new(
            command
                .env_remove("no_proxy")
                .env_remove("NO_PROXY")
                .output()
                .unwrap(),
            &args,
        )
        .exits(code)
        .stderr_has(&[result]);
    }
    assert_eq!(proxy.count(""), 0);
}
