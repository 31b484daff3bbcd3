//! What the cluster knows about datasets, and who can see it in the dashboard.
//! `tests/oracles/dashboard` uses the pages in a browser.

use super::tokens::two_herds;
use super::{Cluster, SERVER, TIMEOUT};
use crate::health::eventually;
use crate::support::Space;
use runi_api::Credentials;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

/// `theirs` of the herd `other` reads what `ours` of the herd `team` writes. Of its three rows, one
/// is bad.
fn chain() -> Space {
    let roles = "owner = { members = [\"@bob\"], can = [\"approve\"] }\nsupport = [\"@dan\"]\nreader = { members = [\"@cat\"], only = [\"read:catalog\"] }\n[readers]\nother = [\"*\"]";
    let space = two_herds(roles);
    space.write(
        "contracts/row.contract",
        "Contract: Row\n  @version(1.0.0)\n  @owner(\"<i>Sales\")\n\n  id  int64\n",
    );
    space.write("data/rows.csv", "id\n1\n2\nthree\n");
    let source = "Scenario: theirs\n  @source(type=csv, path=\"";
    space.replace(
        "features/all.dsl",
        &format!("{source}data/rows.csv"),
        &format!("{source}out/ours.csv"),
    );
    let sink = "path=\"out/ours.csv\", contract=Row)\n\n";
    space.replace(
        "features/all.dsl",
        sink,
        &format!(
            "{}\n  @quality(max_invalid=50%, of=rows)\n\n",
            sink.trim_end()
        ),
    );
    space
}

/// The status, the cookie that it sets, and the text of an answer.
fn send(
    agent: &ureq::Agent,
    method: &str,
    address: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> (u16, String, String) {
    let request = ureq::http::Request::builder().method(method).uri(address);
    let request = headers.iter().fold(request, |request, (name, value)| {
        request.header(*name, *value)
    });
    let answer = if body.is_empty() {
        agent.run(request.body(()).unwrap())
    } else {
        agent.run(request.body(body).unwrap())
    };
    let mut answer = answer.unwrap();
    let cookie = answer
        .headers()
        .get("set-cookie")
        .map(|cookie| cookie.to_str().unwrap().to_owned())
        .unwrap_or_default();
    (
        answer.status().as_u16(),
        cookie,
        answer.body_mut().read_to_string().unwrap(),
    )
}

impl Cluster {
    fn browser(&self) -> ureq::Agent {
        let roots =
            [
                ureq::tls::Certificate::from_pem(self.own_credentials().ca_certificate.as_bytes())
                    .unwrap(),
            ];
        let tls = ureq::tls::TlsConfig::builder()
            .root_certs(roots.into())
            .build();
        let config = ureq::Agent::config_builder()
            .tls_config(tls)
            .proxy(None)
            .http_status_as_error(false)
            .max_redirects(0);
        config.max_idle_connections(0).build().new_agent()
    }

    /// The status and the text of a page for an account.
    pub(super) fn page(&self, account: &str, name: &str) -> (u16, String) {
        self.page_from(&self.own_credentials().address, account, name)
    }

    fn page_from(&self, server: &str, account: &str, name: &str) -> (u16, String) {
        let address = format!("https://{server}/dashboard/{name}");
        let cookie = format!("a=b; __Host-runi={}", self.token_of(account));
        let (status, _, text) = send(&self.browser(), "GET", &address, &[("cookie", &cookie)], "");
        (status, text)
    }

    /// The status and the text of the response to a form on the dashboard.
    pub(super) fn submit(&self, account: &str, form: &str) -> (u16, String) {
        let origin = format!("https://{}", self.own_credentials().address);
        self.submit_from(Some(&origin), account, form)
    }

    pub(super) fn submit_from(
        &self,
        origin: Option<&str>,
        account: &str,
        form: &str,
    ) -> (u16, String) {
        let address = format!(
            "https://{}/dashboard/action.html",
            self.own_credentials().address
        );
        let cookie = format!("__Host-runi={}", self.token_of(account));
        let mut headers = vec![("cookie", cookie.as_str())];
        headers.extend(origin.map(|origin| ("origin", origin)));

        let (status, _, text) = send(&self.browser(), "POST", &address, &headers, form);
        (status, text)
    }
}

#[test]
fn a_dataset_has_a_history_which_only_its_herd_sees() {
    let space = chain();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    ["ada", "bob", "cat", "dan", "eve"]
        .iter()
        .for_each(|name| cluster.add_account(root, name));
    check_quarantine_pages(&cluster, root);
    space.replace("contracts/row.contract", "1.0.0", "1.0.1");
    cluster.text(root, &["apply", "--wait"]);
    space.write("data/rows.csv", "id\none\n");
    assert!(
        !cluster
            .run(root, &["runs", "trigger", "--wait"])
            .status
            .success()
    );
    check_who_may_annotate(&cluster, root);

    let describe = |account, location| {
        serde_json::from_str::<Value>(
            &cluster
                .run_as(
                    account,
                    root,
                    &["cluster", "catalog", location, "--format", "json"],
                )
                .1,
        )
        .unwrap()
    };
    let each = |list: &Value, field: &str| {
        list.as_array()
            .unwrap()
            .iter()
            .map(|item| item.pointer(field).cloned().unwrap_or_default())
            .collect::<Value>()
    };
    let (ours, theirs) = (
        describe("bob", "out/ours.csv"),
        describe("ada", "out/theirs.csv"),
    );
    assert_eq!(
        each(&ours["details"]["versions"], "/version"),
        json!(["1.0.1", "1.0.0"])
    );
    assert_eq!(
        each(&ours["details"]["annotations"], "/changedBy"),
        json!(["bob"])
    );
    assert_eq!(
        each(&ours["runs"], "/state"),
        json!(["FAILED", "SUCCEEDED", "SUCCEEDED"])
    );
    assert_eq!(
        each(&ours["runs"], "/checks/0/holds"),
        json!([null, true, true])
    );
    assert_eq!(describe("cat", "out/ours.csv")["runs"], json!([]));
    // Each sees its own end of the line between the herds.
    assert!(
        ours["details"]["downstream"].is_null() && theirs["details"]["upstream"].is_null(),
        "{ours} {theirs}"
    );
    let input = ours["details"]["columns"][0]["origins"][0]["dataset"]
        .as_str()
        .unwrap();
    assert_eq!(
        describe("bob", input)["details"]["dataset"]["location"],
        "data/rows.csv"
    );

    let text = cluster.text(
        root,
        &["cluster", "catalog", &id(&theirs), "--format", "json"],
    );
    assert!(text.contains(&id(&ours)), "{text}");
    cluster.expect(
        "bob",
        root,
        &["cluster", "catalog", &id(&theirs)],
        2,
        "does not exist",
    );

    check_run_pagination(&cluster, &ours);

    check_page_visibility(&cluster, &ours, &theirs);

    cluster.expect(
        "bob",
        root,
        &["cluster", "catalog", "out/ours.csv", "--annotate", "why="],
        0,
        "Removed",
    );
    assert!(describe("bob", "out/ours.csv")["details"]["annotations"].is_null());
    cluster.expect(
        "bob",
        root,
        &["cluster", "audit", "--herd", "team"],
        0,
        "removed the annotation `why` of `out/ours.csv`",
    );
}

fn check_quarantine_pages(cluster: &Cluster, root: &Path) {
    assert!(cluster.page("bob", "").1.contains("1 row quarantined"));
    assert!(
        cluster
            .page("bob", "quarantine.html")
            .1
            .contains("quarantined 1 row in 1 scenario")
    );
    let last: Value = serde_json::from_str(&cluster.text(
        root,
        &["cluster", "catalog", "out/ours.csv", "--format", "json"],
    ))
    .unwrap();
    let last = format!("run-{}.html", last["runs"][0]["id"].as_str().unwrap());
    // The examples are stored a moment after the run has ended.
    let start = Instant::now();
    while !cluster.page("bob", &last).1.contains("three") {
        assert!(start.elapsed() < TIMEOUT, "the page has no example");
    }
    let (status, page) = cluster.page("dan", &last);
    assert!(status == 200 && !page.contains("three"), "{page}");
    assert!(
        cluster
            .page("bob", "cost.html?by=dataset")
            .1
            .contains("out/ours.csv")
    );
}

fn check_who_may_annotate(cluster: &Cluster, root: &Path) {
    cluster.expect(
        "bob",
        root,
        &[
            "cluster",
            "catalog",
            "out/ours.csv",
            "--annotate",
            "why=<b>No ids",
        ],
        0,
        "Stored",
    );
    cluster.expect(
        "bob",
        root,
        &[
            "cluster",
            "catalog",
            "out/ours.csv",
            "--annotate",
            "a b=text",
        ],
        2,
        "known-issue",
    );
    cluster.expect(
        "cat",
        root,
        &[
            "cluster",
            "catalog",
            "out/ours.csv",
            "--annotate",
            "why=text",
        ],
        1,
        "`write:annotations`",
    );
}

fn check_run_pagination(cluster: &Cluster, ours: &Value) {
    let Credentials { address, token, .. } = cluster.own_credentials();
    let runs = |query: &str| {
        let address = format!(
            "https://{address}/v1/datasets/{}/runs?page_size=2{query}",
            id(ours)
        );
        serde_json::from_str::<Value>(
            &send(
                &cluster.browser(),
                "GET",
                &address,
                &[("authorization", &format!("Bearer {token}"))],
                "",
            )
            .2,
        )
        .unwrap()
    };
    let older = runs(&format!(
        "&page_token={}",
        runs("")["nextPageToken"].as_str().unwrap()
    ));
    assert_eq!(older, json!({ "runs": [ours["runs"][2]] }));
}

fn check_page_visibility(cluster: &Cluster, ours: &Value, theirs: &Value) {
    let run = format!("run-{}.html", ours["runs"][0]["id"].as_str().unwrap());
    let [dataset, columns] = ["dataset", "columns"].map(|kind| format!("{kind}-{}.html", id(ours)));
    let page = cluster.page("bob", &dataset).1;
    for part in [
        "Failed",
        "does not hold",
        "&lt;b&gt;No ids",
        "&lt;i&gt;Sales",
        "data of another herd",
        "data/rows.csv",
        "1.0.0",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
    for name in [
        "",
        "runs.html",
        "quarantine.html",
        "herds.html",
        "nodes.html",
        "cost.html",
        "graph.html",
        "intervals.html",
        "plans.html",
        &dataset,
        &columns,
        &run,
    ] {
        let (status, page) = cluster.page("bob", name);
        assert!(
            status == 200
                && !page.contains("theirs")
                && !page.contains("@ada")
                && !page.contains(&id(theirs)),
            "{name}: {page}"
        );
        let (status, page) = cluster.page("eve", name);
        assert!(
            status == 403 && page.contains("has no role") && !page.contains("ours"),
            "{name}: {page}"
        );
        let page = cluster.page("cat", name).1;
        assert!(
            !page.contains("does not hold") && !page.contains("href=\"run-"),
            "{name}: {page}"
        );
    }
    assert!(cluster.page("cat", "").1.contains("<b>1</b> Failed"));
    for name in [dataset, columns, run] {
        assert_eq!(cluster.page("ada", &name).0, 404, "{name}");
    }
    let page = cluster
        .page("ada", "index.html?health=upstream&find=THEIRS")
        .1;
    assert!(
        page.contains("an upstream dataset of another herd") && !page.contains("ours.csv"),
        "{page}"
    );
    assert!(
        cluster
            .page("ada", "index.html?health=good&page=99")
            .1
            .contains("0 datasets")
    );
}

#[test]
fn a_run_without_new_rows_does_not_hide_the_quarantine() {
    let space = chain();
    let root = space.root();
    let scenario = "Scenario: load\n  @source(type=csv, path=\"data/*.csv\", contract=Row, since=last) as rows\n  \
                    @sink(type=delta, path=\"out/all\", contract=Row, mode=append)\n";
    space.write(
        "features/all.dsl",
        format!("Feature: All\n\n@herd(team)\n{scenario}"),
    );
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    cluster.add_account(root, "bob");
    cluster.text(root, &["runs", "trigger", "--wait"]);
    assert!(
        cluster
            .page("bob", "quarantine.html")
            .1
            .contains("runi replay load")
    );
    space.write("data/more.csv", "id\n4\n");
    cluster.text(root, &["runs", "trigger", "--wait"]);
    assert!(cluster.page("bob", "").1.contains("<b>1</b> Good"));
}

#[test]
fn an_open_page_recovers_after_a_leader_change() {
    let space = chain();
    let root = space.root();
    let mut cluster = Cluster::start(root);
    for name in ["two", "three"] {
        let token = cluster.text(root, &["cluster", "join-token"]);
        cluster.add(name, root, &[SERVER, &["--join", token.trim()]].concat());
    }
    cluster.text(root, &["apply"]);
    cluster.add_admin(root, "ada");

    let mut servers = cluster.addresses(root);
    let leader = cluster.leader(root);
    servers.remove(&leader);
    let wait_for_pages = |cluster: &Cluster| {
        for server in servers.values() {
            eventually("the list of datasets", || {
                let (status, page) = cluster.page_from(server, "ada", "index.html");
                (status == 200 && page.contains("dataset-")).then_some(())
            });
        }
    };

    wait_for_pages(&cluster);
    cluster.kill(&leader);
    wait_for_pages(&cluster);
}

#[test]
fn other_sites_and_other_users_get_no_page() {
    let space = chain();
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add(
        "one",
        root,
        &[SERVER, &["--dashboard-host", "Runi.example.com"]].concat(),
    );
    let (Credentials { address, token, .. }, browser) =
        (cluster.own_credentials(), cluster.browser());
    let (origin, form) = (format!("https://{address}"), format!("token={token}"));
    let sign_in = |headers: &[(&str, &str)], form| {
        send(
            &browser,
            "POST",
            &format!("{origin}/dashboard/account.html"),
            headers,
            form,
        )
    };
    assert_eq!(
        [
            sign_in(&[], &form).0,
            sign_in(&[("origin", "https://example.com")], &form).0
        ],
        [403, 403]
    );
    let (status, cookie, _) = sign_in(&[("origin", &origin)], "token=wrong");
    assert_eq!((status, cookie.as_str()), (401, ""));
    assert_eq!(sign_in(&[("origin", &origin)], &form).0, 403);
    let form = format!(
        "token={}",
        cluster.text(root, &["cluster", "auth", "token"]).trim()
    );
    let cookie = sign_in(&[("origin", &origin)], &form).1;
    assert!(cookie.contains("; Secure; HttpOnly"), "{cookie}");
    let cookie = ("cookie", cookie.split(';').next().unwrap());
    let status =
        |address: &str, headers: &[(&str, &str)]| send(&browser, "GET", address, headers, "").0;
    let first = format!("{origin}/dashboard/");
    assert_eq!(
        [
            status(&first, &[cookie]),
            status(&first, &[]),
            status(&format!("{origin}/v1/runs"), &[cookie])
        ],
        [200, 401, 401]
    );
    assert_eq!(
        ["example.com", "runi.example.com"].map(|host| status(&first, &[cookie, ("host", host)])),
        [403, 200]
    );

    let mut proxy = cluster
        .command(root, &["dashboard"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let local = BufReader::new(proxy.stdout.take().unwrap())
        .lines()
        .next()
        .unwrap()
        .unwrap();
    cluster.nodes.insert("dashboard", proxy);
    let (server, _) = local.trim_end_matches('/').rsplit_once('/').unwrap();
    assert_eq!(
        [
            status(&local, &[]),
            status(&format!("{server}/"), &[]),
            status(&format!("{server}/0/"), &[])
        ],
        [200, 403, 403]
    );
    assert_eq!(
        [("host", "example.com"), ("origin", "http://localhost:1")]
            .map(|header| status(&local, &[header])),
        [403, 403]
    );
    cluster.kill("one");
    assert_eq!(status(&local, &[]), 502);
}

fn id(dataset: &Value) -> String {
    dataset["details"]["dataset"]["id"]
        .as_str()
        .unwrap()
        .to_owned()
}
