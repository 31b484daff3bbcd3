//! The example in README.md can be deployed as it describes.

use super::{Cluster, errors};
use crate::documents::{document, fences};
use crate::support::{Space, git};

const UNKNOWN_ENVIRONMENT: &str = "check that the name is right";

#[test]
fn the_example_in_the_readme_becomes_a_signed_deployment() {
    let readme = document("README.md");
    let block = |language: &str| fences(&readme, language)[0].join("\n") + "\n";
    let space = Space::empty();
    let root = space.root().join("shop");

    space
        .runi(&["init", "shop", "--template", "empty"])
        .exits(0);
    space.write("shop/orders.csv", block("csv"));
    space.write("shop/contracts/order.contract", block("contract"));
    space.write("shop/features/orders.dsl", block("dsl"));
    space.runi(&["-C", "shop", "run"]).exits(0);
    space.write(
        "shop/Runi.toml",
        space.text("shop/Runi.toml") + "\n" + &block("toml"),
    );

    git(&root, &["init", "-q"]);
    git(&root, &["config", "user.name", "Ada"]);
    git(&root, &["config", "user.email", "ada@example.com"]);
    git(&root, &["add", "-A"]);

    let cluster = Cluster::start(&root);
    for line in fences(&readme, "sh").concat() {
        let command = line.split('#').next().unwrap();
        let Some(arguments) = command.strip_prefix("runi ") else {
            assert!(command.starts_with("git commit --all"), "{command}");
            git(&root, &["commit", "-qam", "Add production"]);
            continue;
        };

        let arguments: Vec<&str> = arguments.split_whitespace().collect();
        let output = cluster.run(&root, &arguments);
        assert!(output.status.success(), "{command}\n{}", errors(&output));
        assert!(!errors(&output).contains(UNKNOWN_ENVIRONMENT), "{command}");
    }

    let misspelled = ["cluster", "policy", "set", "Runi.toml", "--env", "prdo"];
    let output = cluster.run(&root, &misspelled);
    assert!(errors(&output).contains(UNKNOWN_ENVIRONMENT));

    assert!(space.exists("shop/prod/out/revenue.parquet"));
    space
        .runi(&["-C", "shop", "run"])
        .exits(0)
        .stdout_has(&["0 ran, 2 fresh"]);
}
