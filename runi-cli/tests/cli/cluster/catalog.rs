//! The catalog of each herd.

use super::Cluster;
use super::tokens::two_herds;
use runi_api::{connect, v1 as api};
use serde_json::{Value, json};

#[test]
fn a_catalog_has_the_last_successful_run_and_only_readable_herds() {
    let space = two_herds("user = { members = [\"@bob\"], only = [\"read:catalog\"] }");
    let root = space.root();
    space.write(
        "contracts/row.contract",
        "Contract: Row\n  @version(1.2.0)\n\n  id  int64\n",
    );
    space.write("data/rows.csv", "id\n1\n2\nthree\n");
    for name in ["ours", "theirs"] {
        let sink = format!("path=\"out/{name}.csv\", contract=Row)\n");
        let more = format!(
            "  @sink(type=json, path=\"out/{name}-bad.jsonl\", on=invalid)\n  @quality(max_invalid=50%, of=rows)\n"
        );
        space.replace("features/all.dsl", &sink, &format!("{sink}{more}"));
    }
    space.write(
        "Runi.toml",
        space.text("Runi.toml") + "\n[env.dev]\noutputs = \"own\"\n",
    );
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    let catalog = || {
        serde_json::from_str::<Value>(&cluster.text(
            root,
            &["cluster", "catalog", "--herd", "team", "--format", "json"],
        ))
        .unwrap()
    };
    let first = catalog();
    let fields = [
        "/location",
        "/contract",
        "/contractVersion",
        "/scenario",
        "/lastSuccess/rows",
        "/lastSuccess/quarantined",
    ];
    assert_eq!(
        json!(fields.map(|field| first[0].pointer(field))),
        json!(["own/out/ours.csv", "Row", "1.2.0", "ours", 2, 1])
    );
    assert!(
        space.exists("own/out/ours.csv") && first.as_array().unwrap().len() == 2,
        "{first}"
    );

    cluster.add_account(root, "bob");
    cluster.expect("bob", root, &["cluster", "catalog"], 0, "Row 1.2.0");
    assert!(
        !cluster
            .run_as("bob", root, &["cluster", "catalog"])
            .1
            .contains("theirs")
    );
    cluster.expect(
        "bob",
        root,
        &["cluster", "catalog", "--herd", "other"],
        1,
        "`read:catalog`",
    );

    let pages = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut client = connect(&cluster.own_credentials()).unwrap();
        let (mut pages, mut page_token) = (Vec::new(), String::new());
        while pages.is_empty() || !page_token.is_empty() {
            let request = api::ListDatasetsRequest {
                herd: String::new(),
                page_size: 3,
                page_token,
            };
            let page = client.list_datasets(request).await.unwrap().into_inner();
            pages.push(
                page.datasets
                    .into_iter()
                    .map(|dataset| dataset.location.replace("own/out/", ""))
                    .collect::<Vec<_>>()
                    .join(" "),
            );
            page_token = page.next_page_token;
        }
        pages
    });
    assert_eq!(
        pages,
        ["ours.csv ours-bad.jsonl theirs.csv", "theirs-bad.jsonl"]
    );

    // A failed run keeps the last success, and a new place has no run yet.
    space.write("data/rows.csv", "id\none\n");
    assert!(
        !cluster
            .run(root, &["runs", "trigger", "ours", "--wait"])
            .status
            .success()
    );
    assert_eq!(catalog()[0]["lastSuccess"], first[0]["lastSuccess"]);
    space.replace("features/all.dsl", "out/ours.csv", "out/new.csv");
    cluster.text(root, &["apply"]);
    let moved = catalog();
    assert!(
        moved[0]["location"] == "own/out/new.csv" && moved[0]["lastSuccess"].is_null(),
        "{moved}"
    );
}
