//! The text of the scenarios and their contracts.

use super::steps::{Code, DAYS, MIN_AMOUNT, Mask, Names, Settings};
use super::target::Target;
use super::workload::{Mode, Source, Topology, Workload};

/// The slug of the scenario that writes the file of [`Source::Upstream`].
pub(super) const UPSTREAM: &str = "upstream";

/// The slug of the downstream scenario.
pub(super) const READER: &str = "reader";

/// The names of the sinks, in the order of the tables.
pub(super) const SINKS: [&str; 2] = ["main", "mirror"];

/// The contracts of the upstream and the downstream scenario, which no history edits.
const FIXED_CONTRACTS: &str = "Contract: Staged
  id int64 @required
  revision int64 @required
  valid_from timestamp(UTC) @required
  day date @required
  amount int32 @required
  email string @required

Contract: Seen
  id int64 @required
  revision int64 @required
  day date @required
";

pub(super) fn writer_slug(writer: usize, names: Names) -> &'static str {
    match writer {
        0 if names.is_scenario_renamed => "renamed",
        0 => "load",
        _ => "second",
    }
}

pub(super) fn contracts(workload: Workload, code: Code) -> String {
    let key = if code.has_wide_key { "id, day" } else { "id" };
    let ty = if code.has_wide_type { "int64" } else { "int32" };
    let (label, mask) = match code.mask {
        Mask::None => ("", ""),
        Mask::Hash => (" @pii(email)", " @mask(hash)"),
        Mask::Redact => (" @pii(email)", " @mask(redact)"),
    };

    let plain_key = format!("  @key({key})\n");
    let ordered_key = format!("  @key({key}, duplicates=keep_last, order=revision)\n");
    let source_key = match (workload.source, workload.mode) {
        (Source::NewFiles, Mode::Merge | Mode::OrderedMerge) => ordered_key.as_str(),
        (Source::Cursor, _) | (_, Mode::Merge | Mode::UnorderedMerge) => plain_key.as_str(),
        _ => "",
    };

    let revision = "  revision int64 @required\n";
    let sink_head = match workload.mode {
        Mode::Merge | Mode::UnorderedMerge => format!("{plain_key}{revision}"),
        Mode::OrderedMerge => format!("{ordered_key}{revision}"),
        Mode::History => format!(
            "  @key({key}, valid_from)\n  valid_from timestamp(UTC)\n  valid_to timestamp(UTC)\n"
        ),
        Mode::Append | Mode::Replace | Mode::Overwrite => revision.to_owned(),
    };

    let fields = format!(
        "  id int64 @required\n  day date @required\n  amount {ty} @required\n  \
         email string @required{label}"
    );
    format!(
        "Contract: Item\n{source_key}{revision}  valid_from timestamp(UTC) @required\n{fields}\n\n\
         Contract: Stored\n{sink_head}{fields}{mask}\n\n{FIXED_CONTRACTS}"
    )
}

/// `summary` is the table of the downstream scenario.
pub(super) fn feature(
    workload: Workload,
    settings: Settings,
    tables: &[Target],
    summary: &Target,
) -> String {
    let mut scenarios = Vec::new();
    if workload.source == Source::Upstream {
        scenarios.push(upstream());
    }
    for number in 0..workload.writers() {
        scenarios.push(writer(number, workload, settings, tables));
    }
    if workload.has_reader() {
        scenarios.push(reader(workload, &tables[0], summary));
    }

    format!("Feature: Loads\n\n{}", scenarios.join("\n"))
}

fn writer(writer: usize, workload: Workload, settings: Settings, tables: &[Target]) -> String {
    let number = workload.source_of_writer(writer);
    let source = match workload.source {
        Source::Cursor => {
            format!(r#"type=sqlite, path="source.db", table=items{number}, since=revision"#)
        }
        Source::NewFiles => format!(r#"type=csv, path="in{number}/*.csv", since=last"#),
        Source::Days => format!(r#"type=csv, path="in{number}/${{start}}.csv""#),
        Source::Snapshot => format!(r#"type=csv, path="in{number}/*.csv""#),
        Source::Upstream => r#"type=parquet, path="out/staged.parquet""#.to_owned(),
    };
    let mut lines = vec![format!("@source({source}, contract=Item) as src")];

    if workload.source == Source::Days {
        lines.push("@interval(day)".to_owned());
    }
    if settings.code.has_filter {
        lines.push("@step(name=Large)".to_owned());
        lines.push(format!("  @do keep where amount >= {MIN_AMOUNT}"));
    }

    for (table, name) in tables.iter().zip(SINKS) {
        let mut sink = table.sink_arguments(workload.mode);
        if settings.allows_empty {
            sink += ", allow_empty=true";
        }
        if settings.allows_overlap && workload.mode == Mode::Replace {
            sink += ", allow_overlap=true";
        }
        lines.push(format!("@sink({sink}, name={name}, contract=Stored)"));
    }

    let slug = writer_slug(writer, settings.names);
    format!("Scenario: {slug}\n  {}\n", lines.join("\n  "))
}

fn upstream() -> String {
    format!(
        r#"Scenario: {UPSTREAM}
  @source(type=csv, path="in0/0.csv", contract=Staged) as src
  @step(name=Wanted)
    @do keep where amount >= 0
  @sink(type=parquet, path="out/staged.parquet", name=staged, contract=Staged)
"#
    )
}

fn reader(workload: Workload, table: &Target, summary: &Target) -> String {
    let interval = match workload.topology {
        Topology::LookbackReader => format!("day, lookback={}", DAYS - 1),
        _ => "day".to_owned(),
    };
    let (source, sink) = (table.location(), summary.sink_arguments(Mode::Append));

    format!(
        "Scenario: {READER}
  @source({source}, contract=Seen) as src
  @interval({interval})
  @step(name=OfDay)
    @do keep where day = $start
  @sink({sink}, name=summary, contract=Seen, allow_empty=true)
"
    )
}
