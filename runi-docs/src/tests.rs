//! Tests that the site is complete, and that searches find the expected pages.

use crate::{START, read, search, site};
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};

/// The target file and anchor of each link on a page.
fn links(file: &str, html: &str, pattern: &Regex) -> Vec<(String, String)> {
    let resolve = |link: &str| {
        let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
        let mut parts: Vec<&str> = file.split('/').collect();
        if !path.is_empty() {
            parts.pop();
            path.split('/').for_each(|part| {
                if part == ".." {
                    _ = parts.pop()
                } else {
                    parts.push(part)
                }
            });
        }
        (parts.join("/"), anchor.to_owned())
    };
    pattern
        .captures_iter(html)
        .filter(|link| !link[1].contains("://"))
        .map(|link| resolve(&link[1]))
        .collect()
}

#[test]
fn all_links_work_and_all_pages_are_listed() {
    let site: BTreeMap<String, String> = site()
        .into_iter()
        .map(|(file, bytes)| (file, String::from_utf8_lossy(&bytes).into_owned()))
        .collect();
    let pattern = Regex::new(r#"<\w+ [^<>]*?(?:href|src)="([^"]*)""#).unwrap();

    let (mut broken, mut listed, mut used) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for (file, html) in site.iter().filter(|(file, _)| file.ends_with(".html")) {
        for (target, anchor) in links(file, html, &pattern) {
            if !site.get(&target).is_some_and(|text| {
                anchor.is_empty() || text.contains(&format!(" id=\"{anchor}\""))
            }) {
                broken.push(format!("{file}: {target}#{anchor}"));
            }
            if file.ends_with(START) {
                listed.insert(target.clone());
            }
            used.insert(target);
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");

    let is_lost = |file: &&String| {
        file.ends_with(".html") && !listed.contains(*file)
            || file.starts_with("images/") && !used.contains(*file)
    };
    assert_eq!(
        site.keys().filter(is_lost).collect::<Vec<_>>(),
        Vec::<&String>::new(),
        "add a page to `docs/README.md`"
    );

    for highlighted in [
        r#""tag">@source<"#,
        r#""word">[vars]<"#,
        r#""word">$ runi run --verbose<"#,
        r#""text">+  large"#,
    ] {
        assert!(
            site["tutorials/end-to-end.html"].contains(highlighted),
            "{highlighted}"
        );
    }
}

#[test]
fn a_search_finds_the_guide_first() {
    for (words, address) in [
        ("backups", "guides/cluster.md#backups"),
        ("Backfilling", "guides/schedules.md#backfills"),
        (
            "watermark idle",
            "guides/streams.md#windows-and-the-watermark",
        ),
        ("upsert", "explanation/concepts.md#if-you-know-other-tools"),
        ("E0102", "errors/E0102.md"),
        ("exit codes", "reference/cli-conventions.md#exit-codes"),
    ] {
        assert_eq!(search(words)[0].address, address, "{words}");
    }
    assert!(search("watermark xylophone").is_empty() && search(" ").is_empty());
}

#[test]
fn superseded_decisions_come_last() {
    let found = search("shuffle");
    let is_superseded = |address: &str| {
        let section = found.iter().find(|section| section.address == address);
        section.unwrap().is_superseded
    };
    // Its title has the word, so its score is higher than that of other decisions.
    assert!(is_superseded("adr/0098-no-custom-shuffle.md"));
    assert!(!is_superseded(
        "adr/0117-executors-in-slices.md#consequences"
    ));
    assert!(found.is_sorted_by_key(|section| section.is_superseded));

    // A partly superseded decision keeps its rank.
    let found = search("row pipeline own");
    let partly = "adr/0002-own-row-pipeline.md";
    assert!(
        found
            .iter()
            .any(|section| section.address == partly && !section.is_superseded)
    );
}

#[test]
fn a_section_is_read_with_those_below_it() {
    let text = read("guides/cluster.md#when-something-fails").unwrap();
    assert!(
        text.starts_with("## When something fails\n")
            && text.contains("### Full disks")
            && !text.contains("## Upgrades")
    );
    assert!(read("guides/cluster.md").unwrap().contains("## Upgrades"));
    assert_eq!(
        (read("guides/cluster.md#nothing"), read("../Cargo.toml")),
        (None, None)
    );
}
