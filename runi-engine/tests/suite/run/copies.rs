//! With `since=last`, an append never stores the rows of a copied file twice, unless the source has
//! `copies=load`.

use super::cursors::checkpoints;
use super::support::Fixture;
use std::ops::Range;

const FEATURE: &str = "features/load.dsl";

fn fixture(arguments: &str) -> Fixture {
    let feature = format!(
        "Feature: Load\n\nScenario: Load\n  \
         @source(type=csv, path=\"in\", contract=Item, since=last{arguments}) as src\n  \
         @sink(type=delta, path=\"out/dst\", contract=Item, mode=append)\n"
    );
    Fixture::new(&[
        (
            "contracts/item.contract",
            "Contract: Item\n  id int64 @required\n",
        ),
        (FEATURE, &feature),
    ])
}

fn csv(ids: Range<i64>) -> String {
    ids.fold("id\n".to_owned(), |text, id| format!("{text}{id}\n"))
}

fn compressed(text: &str) -> Vec<u8> {
    zstd::encode_all(text.as_bytes(), 0).unwrap()
}

fn stored(fixture: &Fixture) -> Vec<i64> {
    let rows = fixture.table("out/dst");
    let mut ids: Vec<i64> = rows
        .iter()
        .map(|row| row["id"].as_ref().unwrap().parse().unwrap())
        .collect();
    ids.sort_unstable();
    ids
}

#[test]
fn a_copy_fails_whatever_has_happened_to_it_or_to_its_original() {
    let long = csv(0..100);
    let copies = [
        ("identical", 0..100, long.clone()),
        ("identical and short", 0..2, csv(0..2)),
        ("grown", 0..100, csv(0..110)),
        ("grown and short", 0..2, csv(0..3)),
        ("half written", 0..100, csv(0..50)),
        ("edited", 0..100, long.replace("\n70\n", "\n700\n")),
        ("byte order mark", 0..100, format!("\u{feff}{long}")),
        ("other line ends", 0..100, long.replace('\n', "\r\n")),
    ];

    for (case, ids, text) in copies {
        let fixture = fixture("");
        fixture.write("in/a.csv", csv(ids.clone()));
        fixture.run(1);

        let assert_rejected = |path: &str| {
            let error = fixture.outcome(1).error.expect(case);
            assert_eq!(error.code(), "E0854", "{case}: {error}");
            for name in [path, "`in/a.csv`"] {
                assert!(error.to_string().contains(name), "{case}: {error}");
            }
            assert_eq!(stored(&fixture), Vec::from_iter(ids.clone()), "{case}");
        };

        fixture.write("in/b.csv", &text);
        assert_rejected("`in/b.csv`");

        fixture.write("in/c.csv.zst", compressed(&text));
        for path in ["in/a.csv", "in/b.csv"] {
            std::fs::remove_file(fixture.path(path)).unwrap();
        }
        assert_rejected("`in/c.csv.zst`");
    }
}

#[test]
fn a_copy_that_arrives_with_its_original_fails() {
    for [a, b] in [[100, 100], [100, 40], [40, 100], [100, 2], [2, 100]] {
        let fixture = fixture("");
        fixture.write("in/a.csv", csv(0..a));
        fixture.write("in/b.csv", csv(0..b));

        let message = ["E0854", "`in/b.csv`", "`in/a.csv`", "copies=load"];
        fixture.run_all().fails().errors_contain(&message);

        fixture.request().accept_gaps().run().succeeds();
        assert_eq!(stored(&fixture), Vec::from_iter(0..100));
    }
}

#[test]
fn an_outdated_copy_has_the_same_verdict_as_in_a_full_refresh() {
    type Render = fn(Range<i64>) -> String;
    let json: Render = |ids| ids.map(|id| format!("{{\"id\": {id}}}\n")).collect();

    for (format, render) in [("csv", csv as Render), ("json", json)] {
        for (original, copy) in [(2, 1), (100, 1), (100, 30), (100, 31), (100, 32), (100, 50)] {
            let fixture = fixture("");
            fixture.replace(FEATURE, "type=csv", &format!("type={format}"));
            let path = |name: &str| format!("in/{name}.{format}");
            fixture.write(&path("a"), render(0..original));
            fixture.run(1);

            fixture.write(&path("b"), render(0..copy));
            let message = ["E0854", "repeats the content of", &path("a")];
            fixture.run_all().fails().errors_contain(&message);

            fixture.replace(FEATURE, "since=last", "since=last, copies=skip");
            fixture.run(1);
            assert_eq!(stored(&fixture), Vec::from_iter(0..original));

            fixture.request().full_refresh().run().succeeds();
            assert_eq!(stored(&fixture), Vec::from_iter(0..original));
        }
    }
}

#[test]
fn a_file_that_is_cut_off_within_a_line_overlaps_with_its_complete_version() {
    // The head has 32 lines, including the header.
    for records in [1, 5, 30] {
        let (cut, complete) = (csv(100..100 + records) + "1", csv(100..200));
        for [first, second] in [[&cut, &complete], [&complete, &cut]] {
            for has_run_between in [false, true] {
                let fixture = fixture(", copies=skip, skip=1");
                fixture.write("in/a.csv", format!("Monday\n{first}"));
                if has_run_between {
                    fixture.run(1);
                }

                fixture.write("in/b.csv", format!("Tuesday\n{second}"));
                let message = ["E0854", "starts with the same records", "`in/a.csv`"];
                fixture.run_all().fails().errors_contain(&message);
            }
        }
    }
}

#[test]
fn a_last_value_that_is_the_start_of_another_one_is_not_skipped() {
    let fixture = fixture(", copies=skip");
    fixture.write("in/a.csv", "id\n0\n12");
    fixture.run(1);

    fixture.write("in/b.csv", "id\n0\n1");
    fixture.run_all().fails().errors_contain(&["E0854"]);
}

#[test]
fn copies_without_a_final_line_break_are_skipped() {
    for records in [1, 5, 31, 50, 100] {
        let fixture = fixture(", copies=skip");
        fixture.write("in/a.csv", csv(0..100).trim_end());
        fixture.write("in/b.csv", csv(200..202).trim_end());
        fixture.run(1);

        std::fs::remove_file(fixture.path("in/b.csv")).unwrap();
        fixture.write("in/c.csv", csv(0..records).trim_end());
        fixture.write("in/d.csv", csv(200..202).trim_end());
        fixture.run(1);
        assert_eq!(stored(&fixture), Vec::from_iter((0..100).chain(200..202)));
    }
}

#[test]
fn single_records_without_a_line_break_do_not_match_by_their_header() {
    for header in ["id\n", "id\n\n"] {
        let fixture = fixture("");
        for id in [12, 1] {
            fixture.write(&format!("in/{id}.csv"), format!("{header}{id}"));
            fixture.run(1);
        }
        assert_eq!(stored(&fixture), [1, 12]);
    }
}

#[test]
fn a_short_file_that_only_shares_its_first_record_is_loaded() {
    let fixture = fixture(", copies=skip");
    fixture.write("in/a.csv", csv(0..3));
    fixture.run(1);

    fixture.write("in/b.csv", "id\n0\n7\n");
    fixture.run(1);
    assert_eq!(stored(&fixture), [0, 0, 1, 2, 7]);
}

#[test]
fn an_outdated_copy_of_a_skipped_rewrite_is_not_ignored() {
    for copy in [csv(100..105), csv(100..105) + "1", csv(100..140)] {
        let fixture = fixture(", copies=skip");
        fixture.write("in/a.csv", csv(0..2));
        fixture.run(1);
        fixture.write("in/a.csv", csv(100..150));
        fixture.request().accept_gaps().run().succeeds();

        fixture.write("in/b.csv", copy);
        fixture.run_all().fails().errors_contain(&["E0854"]);
    }
}

#[test]
fn the_copy_of_a_log_that_was_renamed_and_has_grown_fails() {
    let fixture = fixture("");
    fixture.write("in/a.csv", csv(0..2));
    fixture.run(1);

    std::fs::write(fixture.path("in/a.csv"), csv(0..3)).unwrap();
    std::fs::rename(fixture.path("in/a.csv"), fixture.path("in/b.csv")).unwrap();
    fixture.write("in/c.csv", csv(0..3));
    fixture.run_all().fails().errors_contain(&["E0854"]);
}

#[test]
fn identical_files_are_skipped_however_they_are_divided_into_runs() {
    let files = [
        ("in/a.csv", csv(0..40).into_bytes()),
        ("in/b.csv.zst", compressed(&csv(40..42))),
        ("in/c.csv.zst", compressed(&csv(0..40))),
        ("in/d.csv", csv(40..42).into_bytes()),
    ];

    // Each bit says whether a run follows one of the first three files.
    for runs in 0..8 {
        let fixture = fixture(", copies=skip");
        for (index, (path, bytes)) in files.iter().enumerate() {
            fixture.write(path, bytes);
            if (runs | 8) >> index & 1 == 1 {
                let notices = fixture.run(1).notices.concat();
                assert_eq!(notices.contains("`copies=skip` ignored"), index >= 2);
            }
        }
        assert_eq!(stored(&fixture), Vec::from_iter(0..42), "{runs:03b}");

        fixture.request().full_refresh().run().succeeds();
        assert_eq!(stored(&fixture), Vec::from_iter(0..42), "{runs:03b}");
    }
}

#[test]
fn a_copy_with_further_records_is_not_skipped() {
    let fixture = fixture(", copies=skip");
    fixture.write("in/a.csv", csv(0..40));
    fixture.run(1);

    fixture.write("in/b.csv", csv(0..41));
    let message = ["E0854", "starts with the same records"];
    fixture.run_all().fails().errors_contain(&message);

    fixture.write("in/b.csv", csv(40..41));
    fixture.run(1);
    assert_eq!(stored(&fixture), Vec::from_iter(0..41));
}

#[test]
fn a_skipped_copy_is_compared_again_when_it_changes() {
    let fixture = fixture(", copies=skip");
    let sync = |ids: Range<i64>| {
        for path in ["in/a.csv", "in/b.csv"] {
            std::fs::write(fixture.path(path), csv(ids.clone())).unwrap();
        }
    };
    fixture.write("in/a.csv", csv(0..2));
    sync(0..2);
    fixture.run(1);

    sync(0..3);
    fixture.run(1);
    assert_eq!(stored(&fixture), [0, 1, 2]);

    fixture.write("in/b.csv", csv(0..4));
    fixture.run_all().fails().errors_contain(&["E0854"]);

    fixture.write("in/b.csv", csv(7..8));
    fixture.run(1);
    assert_eq!(stored(&fixture), [0, 1, 2, 7]);
}

#[test]
fn a_file_that_is_sent_again_under_the_name_of_its_renamed_original_is_skipped() {
    let fixture = fixture(", copies=skip");
    fixture.write("in/a.csv", csv(0..2));
    fixture.run(1);

    std::fs::rename(fixture.path("in/a.csv"), fixture.path("in/b.csv")).unwrap();
    fixture.write("in/a.csv", csv(0..2));
    fixture.run(1);
    assert_eq!(stored(&fixture), [0, 1]);
}

#[test]
fn new_files_are_compared_with_the_delivered_content_of_a_skipped_rewrite() {
    let fixture = fixture(", copies=skip");
    fixture.write("in/a.csv", csv(0..2));
    fixture.run(1);
    fixture.write("in/a.csv", csv(5..7));
    fixture.request().accept_gaps().run().succeeds();

    fixture.write("in/backup.csv", csv(0..2));
    fixture.run(1);
    assert_eq!(stored(&fixture), [0, 1]);
}

#[test]
fn a_later_copy_of_a_skipped_rewrite_is_neither_loaded_nor_ignored() {
    for rewritten in [csv(0..50), csv(1..49)] {
        let fixture = fixture(", copies=skip");
        fixture.write("in/a.csv", csv(1..50));
        fixture.run(1);
        fixture.write("in/a.csv", &rewritten);
        fixture.request().accept_gaps().run().succeeds();

        std::fs::remove_file(fixture.path("in/a.csv")).unwrap();
        fixture.write("in/a.csv.zst", compressed(&rewritten));
        fixture.run_all().fails().errors_contain(&["E0854"]);

        fixture.write("in/a.csv.zst", compressed(&csv(1..50)));
        fixture.run(1);
        assert_eq!(stored(&fixture), Vec::from_iter(1..50));
    }
}

#[test]
fn a_copy_that_arrives_with_a_skipped_rewrite_is_listed_as_a_gap() {
    for arguments in ["", ", copies=skip"] {
        let fixture = fixture(arguments);
        fixture.write("in/a.csv", csv(0..2));
        fixture.run(1);

        for path in ["in/a.csv", "in/resent.csv"] {
            fixture.write(path, csv(1..3));
        }
        fixture.request().accept_gaps().run().succeeds();
        assert_eq!(
            fixture.records().pop().unwrap().notices,
            [
                "the current content of `in/a.csv` was skipped",
                "the current content of `in/resent.csv` was skipped",
            ]
        );
        assert_eq!(stored(&fixture), [0, 1], "{arguments}");
    }
}

#[test]
fn a_truncated_file_that_is_restored_resumes_after_its_delivered_records() {
    let fixture = fixture("");
    fixture.write("in/a.csv", csv(0..50));
    fixture.run(1);

    for (round, restored) in [50, 55, 56].into_iter().enumerate() {
        fixture.write("in/a.csv", csv(0..40));
        fixture.request().accept_gaps().run().succeeds();
        if round == 2 {
            fixture.replace(FEATURE, "as src", "as items");
        }

        for end in [restored, restored + 1] {
            fixture.write("in/a.csv", csv(0..end));
            fixture.run(1);
            assert_eq!(stored(&fixture), Vec::from_iter(0..end));
        }
    }
}

#[test]
fn a_skipped_copy_stands_in_for_its_removed_original() {
    let fixture = fixture(", copies=skip");
    fixture.write("in/a.csv", csv(0..100));
    fixture.run(1);

    std::fs::remove_file(fixture.path("in/a.csv")).unwrap();
    fixture.write("in/a.csv.zst", compressed(&csv(0..100)));
    fixture.run(1);

    fixture.write("in/b.csv", csv(0..5));
    fixture.run(1);
    assert_eq!(stored(&fixture), Vec::from_iter(0..100));
}

#[test]
fn a_checkpoint_has_no_fingerprint_of_a_sensitive_first_record() {
    for (label, is_stored) in [("", true), ("@pii(name) @mask(redact)", false)] {
        let fixture = fixture("");
        let contract = format!("Contract: Item\n  id int64 @required\n  name string {label}\n");
        fixture.write("contracts/item.contract", contract);
        fixture.write("in/a.csv", "id,name\n1,Ann\n2,Bob\n");
        fixture.run(1);

        assert_eq!(
            checkpoints(&fixture).contains("first_record: Some"),
            is_stored
        );
    }
}

#[test]
fn a_later_label_removes_the_fingerprints_of_first_records() {
    let fixture = fixture("");
    let contract = "Contract: Person\n  id int64 @required\n  name string\n";
    fixture.write("contracts/person.contract", contract);
    fixture.replace(
        FEATURE,
        "Item, since=last) as src\n",
        "Person, since=last) as src\n  @step(name=Ids)\n    @do select id from src\n",
    );
    fixture.write("in/a.csv", "id,name\n1,Ann\n2,Bob\n");
    fixture.run(1);
    let earlier = checkpoints(&fixture);
    assert!(earlier.contains("first_record: Some"));

    let labeled = "name string @pii(name) @mask(redact)";
    fixture.replace("contracts/person.contract", "name string", labeled);
    fixture.write("in/b.csv", "id,name\n3,Cy\n4,Di\n");
    fixture.run(1);

    // Each table version keeps its own checkpoint.
    let latest = checkpoints(&fixture).replace(&earlier, "");
    assert!(latest.contains("in/a.csv"), "{latest}");
    assert!(!latest.contains("first_record: Some"), "{latest}");
}

#[test]
fn a_file_of_a_renamed_source_makes_no_copy_in_another_directory_redundant() {
    let fixture = fixture(", copies=skip");
    fixture.write("in/a.csv", csv(0..2));
    fixture.run(1);

    fixture.replace(FEATURE, "as src", "as items");
    fixture.replace(FEATURE, "\"in\"", "\"moved\"");
    fixture.write("moved/a.csv", csv(0..2));
    fixture.run_all().fails().errors_contain(&["E0854"]);
}

#[test]
fn a_skipped_rewrite_that_has_grown_only_counts_as_partly_delivered() {
    for runs_after_growth in 0..3 {
        let fixture = fixture(", copies=skip");
        fixture.write("in/a.csv", csv(0..50));
        fixture.run(1);
        fixture.write("in/a.csv", csv(100..150));
        fixture.request().accept_gaps().run().succeeds();

        for end in 151..151 + runs_after_growth {
            fixture.write("in/a.csv", csv(100..end));
            fixture.run(1);
        }
        let grown = csv(100..150 + runs_after_growth.max(1));
        for path in ["in/a.csv", "in/b.csv"] {
            fixture.write(path, &grown);
        }
        fixture.run_all().fails().errors_contain(&["E0854"]);

        fixture.write("in/b.csv", csv(0..50));
        fixture.run(1);
        let expected = (0..50).chain(150..150 + runs_after_growth.max(1));
        assert_eq!(stored(&fixture), Vec::from_iter(expected));
    }
}

#[test]
fn delivered_content_is_remembered_when_another_file_takes_its_name() {
    let fixture = fixture(", copies=skip");
    fixture.write("in/log.1.csv", csv(0..50));
    fixture.write("in/log.csv", csv(50..100));
    fixture.run(1);

    for start in [100, 150] {
        std::fs::rename(fixture.path("in/log.csv"), fixture.path("in/log.1.csv")).unwrap();
        fixture.write("in/log.csv", csv(start..start + 50));
        fixture.run(1);
    }

    fixture.write("in/log.2.csv.zst", compressed(&csv(50..100)));
    fixture.write("in/log.3.csv.zst", compressed(&csv(0..50)));
    fixture.run(1);
    assert_eq!(stored(&fixture), Vec::from_iter(0..200));
}

#[test]
fn a_skipped_copy_that_replaces_its_original_is_not_loaded_when_it_grows() {
    let fixture = fixture(", copies=skip");
    for path in ["in/a.csv", "in/upload.csv"] {
        fixture.write(path, csv(0..50));
        fixture.run(1);
    }
    std::fs::rename(fixture.path("in/upload.csv"), fixture.path("in/a.csv")).unwrap();
    fixture.run(1);

    fixture.write("in/c.csv", csv(0..50));
    fixture.run(1);
    fixture.write("in/a.csv", csv(0..51));
    fixture.run_all().fails().errors_contain(&["E0854"]);
    assert_eq!(stored(&fixture), Vec::from_iter(0..50));
}

#[test]
fn the_start_of_a_copy_is_a_copy() {
    for (longer, is_skipped) in [(50, true), (60, false)] {
        let fixture = fixture(", copies=skip");
        fixture.write("in/a.csv", csv(0..50));
        fixture.run(1);

        fixture.write("in/b.csv", csv(0..longer));
        fixture.write("in/c.csv", csv(0..5));
        if !is_skipped {
            fixture.run_all().fails().errors_contain(&["E0854"]);
            fixture.request().accept_gaps().run().succeeds();
        }
        fixture.run(1);
        assert_eq!(stored(&fixture), Vec::from_iter(0..50));
    }
}

#[test]
fn the_original_has_the_most_lines_even_if_a_copy_has_more_bytes() {
    let fixture = fixture("");
    fixture.write("in/a.csv", csv(0..20).replace('\n', "\r\n"));
    for path in ["in/b.csv", "in/c.csv"] {
        fixture.write(path, csv(0..21));
    }
    fixture.request().accept_gaps().run().succeeds();
    assert_eq!(stored(&fixture), Vec::from_iter(0..21));
}

#[test]
fn a_run_names_the_skipped_copies_up_to_a_limit() {
    let fixture = fixture(", copies=skip");
    fixture.write("in/whole.csv", csv(0..2));
    for copy in 0..23 {
        fixture.write(&format!("in/{copy:02}.csv"), csv(0..1));
    }

    let notices = fixture.run(1).notices;
    assert_eq!(notices.len(), 21, "{notices:#?}");
    assert_eq!(
        [&notices[0], &notices[20]],
        [
            "`copies=skip` ignored `in/00.csv`, a copy of `in/whole.csv`",
            "`copies=skip` ignored 3 more of the new files"
        ]
    );
}

#[test]
fn messages_about_copies_hide_sensitive_paths() {
    let fixture = fixture("");
    fixture.write(
        "contracts/item.contract",
        "Contract: Item\n  id int64 @required\n  name string @pii(name) @mask(redact)\n",
    );
    for path in ["in/name=Ann/a.csv", "in/name=Ann/b.csv"] {
        fixture.write(path, csv(0..2));
    }

    let error = fixture.outcome(1).error.unwrap();
    assert_eq!(error.code(), "E0854", "{error}");
    assert!(!error.to_string().contains("Ann"), "{error}");

    fixture.replace(FEATURE, "since=last", "since=last, copies=skip");
    let notices = fixture.run(1).notices.concat();
    assert!(notices.contains("`copies=skip` ignored"), "{notices}");
    assert!(!notices.contains("Ann"), "{notices}");

    fixture.write("in/name=Ann/c.csv", csv(0..2));
    fixture.run(1);
    assert_eq!(stored(&fixture), [0, 1]);
}

#[test]
fn a_source_recognizes_copies_after_its_name_and_path_have_changed() {
    let fixture = fixture("");
    fixture.write("in/a.csv", csv(0..2));
    fixture.run(1);

    fixture.replace(FEATURE, "as src", "as items");
    fixture.replace(FEATURE, "\"in\"", "\"./in/*\"");
    fixture.write("in/b.csv", csv(0..2));
    fixture.run_all().fails().errors_contain(&["E0854"]);
}

#[test]
fn the_files_of_another_source_are_not_originals() {
    let fixture = fixture("");
    fixture.replace(
        FEATURE,
        "as src\n",
        "as src\n  \
         @source(type=csv, path=\"more\", contract=Item, since=last) as more\n  \
         @step(name=Both)\n    @do select * from src union all select * from more\n",
    );
    for (directory, id) in [("in", 1), ("more", 2)] {
        fixture.write(&format!("{directory}/a.csv"), csv(id..id + 1));
    }
    fixture.run(1);

    fixture.write("more/b.csv", csv(1..2));
    fixture.run(1);
    assert_eq!(stored(&fixture), [1, 1, 2]);

    fixture.write("more/c.csv", csv(2..3));
    fixture.run_all().fails().errors_contain(&["`more/a.csv`"]);
}

#[test]
fn json_arrays_with_the_same_first_lines_are_not_copies() {
    let fixture = fixture("");
    fixture.replace(FEATURE, "type=csv", "type=json");
    let array = |id: i64| format!("[{}{{\"id\": {id}}}]", "\n".repeat(40));
    for id in 0..2 {
        fixture.write(&format!("in/{id}.json"), array(id));
        fixture.run(1);
    }

    fixture.write("in/2.json", array(1));
    fixture.run_all().fails().errors_contain(&["E0854"]);
}

#[test]
fn a_full_refresh_skips_the_copies_of_a_file_that_has_grown_since() {
    for rows in [5, 500] {
        let fixture = fixture(", copies=skip");
        for path in ["in/live.csv", "in/backup.csv"] {
            fixture.write(path, csv(0..rows));
            fixture.run(1);
        }
        std::fs::write(fixture.path("in/live.csv"), csv(0..rows + 1)).unwrap();
        fixture.run(1);

        fixture.request().full_refresh().run().succeeds();
        assert_eq!(stored(&fixture), Vec::from_iter(0..=rows));
    }
}

#[test]
fn the_original_is_the_longest_file_and_then_the_oldest() {
    let fixture = fixture(", copies=skip");
    fixture.write("in/a.csv", csv(0..900));
    fixture.write("in/b.csv.zst", compressed(&csv(0..1000)));
    fixture.write("in/backup.csv", csv(1000..1001));
    fixture.write("in/live.csv", csv(1000..1001));
    let live = std::fs::File::open(fixture.path("in/live.csv")).unwrap();
    live.set_modified(std::time::UNIX_EPOCH).unwrap();
    fixture.run(1);

    fixture.write("in/live.csv", csv(1000..1002));
    fixture.run(1);
    assert_eq!(stored(&fixture), Vec::from_iter(0..1002));
}

#[test]
fn declaring_the_intent_resolves_the_error_without_a_refresh() {
    for (policy, expected) in [("skip", vec![1]), ("load", vec![1, 1])] {
        let fixture = fixture("");
        fixture.write("in/a.csv", csv(1..2));
        fixture.run(1);
        fixture.write("in/b.csv", csv(1..2));
        fixture.run_all().fails().errors_contain(&["copies=skip"]);

        let arguments = format!("since=last, copies={policy}");
        fixture.replace(FEATURE, "since=last", &arguments);
        fixture.run_all().succeeds();
        assert_eq!(stored(&fixture), expected);
    }
}

#[test]
fn empty_files_and_other_partitions_are_not_copies() {
    let fixture = fixture("");
    for (path, ids) in [
        ("in/a.csv", 0..0),
        ("in/b.csv", 0..0),
        ("in/day=1/a.csv", 1..2),
        ("in/day=2/a.csv", 1..2),
    ] {
        fixture.write(path, csv(ids));
    }
    fixture.run(1);

    for (path, ids) in [
        ("in/c.csv", 0..0),
        ("in/d.csv", 2..3),
        ("in/day=3/a.csv", 1..2),
    ] {
        fixture.write(path, csv(ids));
    }
    fixture.run(1);
    assert_eq!(stored(&fixture), [1, 1, 1, 2]);
}

#[test]
fn a_preamble_is_not_compared() {
    let fixture = fixture(", skip=40");
    for id in 0..2 {
        let text = "# notice\n".repeat(40) + &csv(id..id + 1);
        fixture.write(&format!("in/{id}.csv"), text);
        fixture.run(1);
    }
    assert_eq!(stored(&fixture), [0, 1]);

    fixture.write("in/2.csv", "# another\n".repeat(40) + &csv(1..2));
    fixture.run_all().fails().errors_contain(&["E0854"]);
}

#[test]
fn a_binary_file_is_a_copy_only_if_all_bytes_are_the_same() {
    let export = Fixture::new(&[
        (
            "contracts/item.contract",
            "Contract: Item\n  id int64 @required\n",
        ),
        (
            FEATURE,
            "Feature: Export\n\nScenario: Export\n  \
             @source(type=csv, path=\"a.csv\", contract=Item) as src\n  \
             @sink(type=arrow, path=\"a.arrow\", contract=Item)\n",
        ),
    ]);
    let [one, two] = [1, 2].map(|id| {
        export.write("a.csv", csv(id..id + 1));
        export.run(1);
        std::fs::read(export.path("a.arrow")).unwrap()
    });
    assert_eq!(one.len(), two.len());

    let fixture = fixture("");
    fixture.replace(FEATURE, "type=csv", "type=arrow");
    for (path, bytes) in [("in/a.arrow", &one), ("in/b.arrow", &two)] {
        fixture.write(path, bytes);
        fixture.run(1);
    }

    fixture.write("in/c.arrow", &two);
    let message = ["E0854", "`in/c.arrow` repeats the content of `in/b.arrow`"];
    fixture.run_all().fails().errors_contain(&message);

    fixture.replace(FEATURE, "since=last", "since=last, copies=skip");
    fixture.run(1);
    assert_eq!(stored(&fixture), [1, 2]);
}

#[test]
fn a_merge_loads_an_earlier_state_that_is_sent_again() {
    let fixture = fixture("");
    fixture.replace(FEATURE, "mode=append", "mode=merge");
    fixture.write(
        "contracts/item.contract",
        "Contract: Item\n  @key(key)\n  key int64 @required\n  id int64\n",
    );

    for (file, id) in [1, 2, 1].into_iter().enumerate() {
        fixture.write(&format!("in/{file}.csv"), format!("key,id\n0,{id}\n"));
        fixture.run(1);
        assert_eq!(stored(&fixture), [id]);
    }

    fixture.replace(FEATURE, "since=last", "since=last, copies=skip");
    fixture.assert_rejected(&["`copies=skip` has no effect"]);
}

#[test]
fn the_argument_needs_new_files_and_a_known_value() {
    fixture(", copies=ignore").assert_rejected(&["`copies=` cannot be `ignore`"]);

    for (old, new) in [
        (", since=last", ""),
        ("since=last", "since=id"),
        ("since=last", "stream=true"),
        ("type=csv", "type=delta"),
    ] {
        let fixture = fixture(", copies=skip");
        fixture.replace(FEATURE, old, new);
        fixture.assert_rejected(&["`copies=` only applies to files"]);
    }
}
