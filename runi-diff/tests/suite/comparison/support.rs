//! Helpers to compare two versions of a small workspace.

use crate::support::{check, engine, repository_path};
use runi_diff::feature::{FeatureSet, compare};
use runi_diff::{CompareOptions, DiffRequest, ItemChange, WorkspaceDiff};
use runi_lang::ast::FeatureFile;
use runi_lang::workspace::{CheckReport, Workspace};
use runi_model::ir::Pipeline;
use std::sync::Arc;

/// The contracts that the features in `fixtures/rules` use.
pub(crate) const CONTRACTS: &str = r#"Contract: Trade

  id         string  @required
  price      float64
  quantity   int64
  symbol     string
  traded_at  timestamp(UTC)
  email      string  @pii(email) @access(support)

Contract: TradeStrict

  id         string  @required
  price      float64  @range(min=0)
  quantity   int64
  symbol     string
  traded_at  timestamp(UTC)
  email      string  @pii(email) @access(support)

Contract: Instrument

  symbol    string  @required
  currency  string

Contract: TradeOut

  id     string  @required
  worth  float64

Contract: TradeBrief

  id  string  @required

Contract: TradeOnly
  @drift(extra=fail, reordered=fail)

  id     string  @required
  worth  float64

Contract: BySymbol

  symbol    string
  quantity  int64

Contract: Taxed

  id   string  @required
  tax  float64

Contract: TradeSupport

  id     string  @required
  email  string  @pii(email) @access(support)

Contract: TradeHashed

  id     string  @required
  email  string  @pii(email) @mask(hash)

Contract: TradePartial

  id     string  @required
  email  string  @pii(email) @mask(partial, keep=4)
"#;

/// The herds that the features in `fixtures/rules` use.
const HERDS: &[(&str, &str)] = &[
    (
        "herds/desk.herd",
        "name = \"desk\"\n[masking]\nkey = \"secret://desk/key\"\n",
    ),
    (
        "herds/risk.herd",
        "name = \"risk\"\n[masking]\nkey = \"secret://risk/key\"\n",
    ),
    (
        "herds/forensics.herd",
        "name = \"forensics\"\n[permissions]\nraw_quarantine = true\n",
    ),
];

/// A workspace on disk with these files.
fn workspace_dir(files: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (path, text) in [("Runi.toml", ""), ("data/trades.csv", "")]
        .iter()
        .chain(files)
    {
        let path = dir.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    dir
}

/// Compares two workspaces like `runi diff`, on 2026-11-22.
pub(crate) fn diff(before: &[(&str, &str)], after: &[(&str, &str)]) -> WorkspaceDiff {
    let (old, new) = (workspace_dir(before), workspace_dir(after));
    let pair = DiffRequest::Paths(old.path().to_owned(), new.path().to_owned())
        .open(old.path())
        .unwrap();
    let options = CompareOptions {
        today: "2026-11-22".parse().unwrap(),
        history: None,
        make_engine: &engine,
    };
    runi_diff::compare(&pair, &options).unwrap()
}

/// The features of one version, and their plans.
pub(crate) struct Version {
    files: Vec<(String, Arc<FeatureFile>)>,
    pipelines: Vec<Pipeline>,
}

impl Version {
    fn new(workspace: &Workspace) -> Self {
        let files = workspace.paths().filter(|path| path.ends_with(".dsl"));
        let files = files
            .map(|path| (path.to_owned(), workspace.feature(path).unwrap()))
            .collect();
        Self {
            files,
            pipelines: workspace.pipelines(&*engine(), &[]).unwrap(),
        }
    }

    /// One feature file, with `CONTRACTS` and `HERDS`.
    pub(crate) fn with_feature(path: &str, text: &str) -> (Self, CheckReport) {
        let mut files = vec![("contracts/all.contract", CONTRACTS), (path, text)];
        files.extend(HERDS);
        for data in [
            "data/trades.csv",
            "data/archive.csv",
            "data/instruments.csv",
            "golden/trades.csv",
            "golden/more.csv",
            "golden/trades.out.jsonl",
        ] {
            files.push((data, ""));
        }
        let (workspace, report) = check(&files);
        (Self::new(&workspace), report)
    }

    fn features(&self) -> FeatureSet<'_> {
        let files: Vec<(&str, &FeatureFile)> = self
            .files
            .iter()
            .map(|(path, file)| (path.as_str(), file.as_ref()))
            .collect();
        FeatureSet::from_files(&files, &self.pipelines)
    }

    pub(crate) fn without_plans(self) -> Self {
        Self {
            pipelines: Vec::new(),
            ..self
        }
    }
}

pub(crate) fn changes(before: &Version, after: &Version) -> Vec<ItemChange> {
    compare(&before.features(), &after.features(), &*engine())
}

/// The rule, item, part and message of each change.
pub(crate) fn to_text(changes: &[ItemChange]) -> Vec<String> {
    changes
        .iter()
        .map(|change| {
            format!(
                "{} {} [{}] {}",
                change.rule.id, change.item.name, change.part, change.message
            )
        })
        .collect()
}

/// The messages of the findings under a rule.
pub(crate) fn messages(diff: &WorkspaceDiff, rule: &str) -> Vec<String> {
    let findings = diff
        .findings()
        .filter(|finding| finding.change.rule.id == rule);
    findings
        .map(|finding| finding.change.message.clone())
        .collect()
}

/// An example file of a rule about features.
pub(crate) fn fixture(rule: &str, side: &str) -> String {
    std::fs::read_to_string(repository_path(&format!(
        "fixtures/rules/{rule}/{side}.dsl"
    )))
    .unwrap()
}

/// The contract of the source in [`load`].
pub(crate) const ROWS: &str = "Contract: Row
  @key(id)

  id    int64   @required
  grp   string  @required
  amt   int32   @required
  at    timestamp(UTC)  @required
  made  timestamp(UTC)  @required
";

/// A feature whose scenario `load` reads the source `rows`, with these further arguments and tags.
pub(crate) fn load(source: &str, tags: &str, sink: &str) -> String {
    format!(
        "Feature: F\n\nScenario: load\n  @source(type=csv, path=\"data/trades.csv\", contract=Row{source}) as rows\n  {tags}\n  @sink({sink})\n"
    )
}

/// Compares two versions of a feature from [`load`] and of `Runi.toml`, which must both compile.
pub(crate) fn diff_of_loads(features: [&str; 2], manifests: [&str; 2]) -> WorkspaceDiff {
    let [old, new] = [0, 1].map(|side| {
        [
            ("contracts/row.contract", ROWS),
            ("features/f.dsl", features[side]),
            ("Runi.toml", manifests[side]),
        ]
    });
    let found = diff(&old, &new);
    assert_eq!(found.errors, [], "{new:?}");
    assert_eq!(found.problems, [], "{old:?}");
    found
}

/// Compares a feature from [`load`] with a version in which `from` is replaced by `to`.
pub(crate) fn diff_of_edit(feature: &str, from: &str, to: &str) -> WorkspaceDiff {
    assert!(feature.contains(from), "`{from}` is not in {feature}");
    diff_of_loads([feature, &feature.replace(from, to)], ["", ""])
}

/// The rules of all findings, sorted.
pub(crate) fn rule_ids(diff: &WorkspaceDiff) -> Vec<&'static str> {
    let mut ids: Vec<_> = diff.findings().map(|found| found.change.rule.id).collect();
    ids.sort_unstable();
    ids
}
