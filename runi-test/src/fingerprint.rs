//! Fingerprints everything that determines a test's outcome, to find the tests that a change
//! affects.
//!
//! A scenario is hashed in compiled form, including its steps and contracts but without source
//! spans. Editing a comment or another scenario in the same file therefore affects no test.

use crate::example::table_parameters;
use crate::properties::DeclaredIntent;
use crate::suite::{SuiteTest, TestDefinition, TestSuite};
use crate::synthetic::generation_inputs;
use runi_lang::ast::StepDef;
use runi_lang::check::WorkspaceLookup;
use runi_lang::workspace::files::FileStat;
use runi_lang::workspace::{FileTree, Workspace, plugin};
use runi_model::diagnostic::TextRange;
use runi_model::glob::is_glob;
use runi_model::ir::{GoldenNode, Pipeline, SyntheticNode};
use runi_model::name::MANIFEST;
use serde_json::{Value, json};
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The maximum number of files and directories that one source reads.
const MAX_ENTRIES: usize = 10_000;
/// The minimum age of a trustworthy modification time. File system clocks are coarse, so a newer
/// file may change again without a new timestamp.
const MIN_FILE_AGE: Duration = Duration::from_millis(50);

/// Two tests with the same fingerprint have the same outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TestFingerprint([u8; 32]);

impl TestFingerprint {
    /// The fingerprint of a clause or rule: the words on its lines, and the name of its step or
    /// contract.
    pub(crate) fn of_part(owner: &str, text: &str, bytes: &Range<usize>) -> Self {
        let start = text
            .get(..bytes.start)
            .and_then(|before| before.rfind('\n'))
            .unwrap_or(0);
        let end = text
            .get(bytes.end..)
            .and_then(|after| after.find('\n'))
            .map_or(text.len(), |at| bytes.end + at);

        // Whitespace inside quotes is significant, and the quotes distinguish strings from
        // identifiers.
        let pieces = text
            .get(start..end)
            .unwrap_or_default()
            .trim()
            .split_inclusive(['\'', '"'])
            .enumerate();
        let words: Vec<&str> = pieces
            .flat_map(|(at, piece)| {
                if at % 2 == 0 {
                    piece.split_whitespace().collect()
                } else {
                    vec![piece]
                }
            })
            .collect();

        Self(*blake3::hash(json!([owner, words]).to_string().as_bytes()).as_bytes())
    }

    /// The fingerprint of a compiled scenario, without its tests.
    pub(crate) fn of_scenario(pipeline: &Pipeline) -> Option<Self> {
        Some(Self(
            *blake3::hash(compiled(pipeline)?.as_bytes()).as_bytes(),
        ))
    }

    /// The fingerprint of the sizes and modification times of a path from [`SuiteTest::data`]. Much
    /// cheaper than reading the files. Returns `None` if the metadata is unreliable.
    #[must_use]
    pub fn of_times(workspace: &Workspace, path: &str) -> Option<Self> {
        let settled = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .ok()?
            .saturating_sub(MIN_FILE_AGE)
            .as_nanos();
        let times = |_: &str, stat: FileStat| {
            (1..settled)
                .contains(&u128::from(stat.modified_ns))
                .then(|| format!("{stat:?}"))
        };
        Some(Self(
            *digest(workspace.tree().as_ref(), start_of(workspace, path)?, times)?.as_bytes(),
        ))
    }
}

impl SuiteTest<'_> {
    /// The files, directories and globs that the test reads.
    #[must_use]
    pub fn data(&self) -> Vec<&str> {
        if let TestDefinition::Golden(pipeline, golden) = &self.definition {
            paths(pipeline, golden).collect()
        } else {
            Vec::new()
        }
    }
}

impl TestSuite<'_> {
    /// The fingerprint of each test, or `None` where it cannot be determined reliably. Data is read
    /// from the workspace's file tree, which may be a commit.
    #[must_use]
    pub fn fingerprints(&self, tests: &[SuiteTest<'_>]) -> Vec<Option<TestFingerprint>> {
        let settings = self.workspace.text(MANIFEST);
        // Many tests have the same scenario, and the same files.
        let mut scenarios: BTreeMap<String, Option<String>> = BTreeMap::new();
        let mut files: BTreeMap<String, Option<String>> = BTreeMap::new();
        let contracts = LazyCell::new(|| self.workspace.contracts());
        let generated = |pipeline: &Pipeline, synthetic: &SyntheticNode| {
            generation_inputs(pipeline, synthetic, &contracts)
        };

        let fingerprint = |test: &SuiteTest<'_>| {
            let mut scenario = |pipeline: &Pipeline| {
                scenarios
                    .entry(pipeline.slug.clone())
                    .or_insert_with(|| compiled(pipeline))
                    .clone()
            };
            let text = self.workspace.text(&test.path)?;
            let parts = match &test.definition {
                TestDefinition::ScenarioExample(pipeline, example) => {
                    json!([scenario(pipeline)?, part(&text, example.range)?])
                }
                TestDefinition::StepExample(step, example) => {
                    json!([self.step(step, &text)?, part(&text, example.range)?])
                }
                TestDefinition::Synthetic(pipeline, synthetic) => {
                    json!([scenario(pipeline)?, generated(pipeline, synthetic)])
                }
                // Property inputs depend only on the settings and the scenario, which includes its
                // source contracts. References to other contracts are not followed.
                TestDefinition::Properties(pipeline, settings) => {
                    json!([
                        scenario(pipeline)?,
                        DeclaredIntent::of(self, pipeline),
                        settings
                    ])
                }
                TestDefinition::Golden(pipeline, golden) => {
                    let data = |path: &str| {
                        files
                            .entry(path.to_owned())
                            .or_insert_with(|| self.data(path))
                            .clone()
                    };
                    let data: Vec<String> =
                        paths(pipeline, golden).map(data).collect::<Option<_>>()?;
                    let rows = pipeline
                        .synthetic_for(golden)
                        .map(|synthetic| generated(pipeline, synthetic));
                    json!([
                        scenario(pipeline)?,
                        without_spans(serde_json::to_value(golden).ok()?),
                        data,
                        rows
                    ])
                }
            };

            Some(TestFingerprint(
                *blake3::hash(
                    json!([test.name, test.path, settings.as_deref(), parts])
                        .to_string()
                        .as_bytes(),
                )
                .as_bytes(),
            ))
        };

        tests.iter().map(fingerprint).collect()
    }

    /// The text of a reusable step without its examples, and the contracts of its parameters.
    fn step(&self, step: &StepDef, text: &str) -> Option<Value> {
        let mut body = part(text, step.range)?.to_owned();
        for example in &step.examples {
            body = body.replacen(part(text, example.range)?, "", 1);
        }
        let lookup = self.workspace.lookup();
        let contracts = table_parameters(step).map(|(_, name)| {
            lookup
                .contract(name)
                .map(|entry| entry.binding.hash.clone())
        });
        let functions = plugin::called_in(
            &self.workspace.environment().plugins,
            [body.as_str()].into_iter(),
        );
        Some(json!([
            body.trim_end(),
            contracts.collect::<Vec<_>>(),
            functions
        ]))
    }

    /// The digest of the content of a file or a directory.
    fn data(&self, path: &str) -> Option<String> {
        let tree = self.workspace.tree().as_ref();
        // Large files and symlinks are identified by size and modification time. Commits have no
        // modification times, so there they count as changed.
        let content = |path: &str, stat: FileStat| {
            Some(tree.read(path).map_or_else(
                |_| format!("{stat:?}"),
                |bytes| blake3::hash(&bytes).to_string(),
            ))
        };
        Some(digest(tree, start_of(self.workspace, path)?, content)?.to_string())
    }
}

/// The workspace file or directory that a path reads. For a glob, its literal prefix.
fn start_of(workspace: &Workspace, path: &str) -> Option<String> {
    let inside = workspace
        .root()
        .and_then(|root| Path::new(path).strip_prefix(root).ok()?.to_str())
        .unwrap_or(path);
    if Path::new(inside).has_root() {
        return None;
    }
    let is_literal = !is_glob(inside) || workspace.tree().stat(inside).is_some();
    let fixed = inside
        .split('/')
        .filter(|name| !matches!(*name, "" | "."))
        .take_while(|name| is_literal || !is_glob(name));
    Some(fixed.collect::<Vec<_>>().join("/"))
}

fn part(text: &str, range: TextRange) -> Option<&str> {
    text.get(usize::from(range.start())..usize::from(range.end()))
        .map(str::trim)
}

/// The digest of a pipeline without its tests.
fn compiled(pipeline: &Pipeline) -> Option<String> {
    let value = serde_json::to_value(Pipeline {
        goldens: Vec::new(),
        synthetic: None,
        ..pipeline.clone()
    })
    .ok()?;
    Some(blake3::hash(without_spans(value).to_string().as_bytes()).to_string())
}

fn without_spans(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(without_spans).collect(),
        Value::Object(fields) => {
            let fields = fields
                .into_iter()
                .filter(|(name, value)| name != "origin" || value.get("offset").is_none());
            Value::Object(
                fields
                    .map(|(name, value)| (name, without_spans(value)))
                    .collect(),
            )
        }
        other => other,
    }
}

/// The paths that a golden reads.
fn paths<'p>(pipeline: &'p Pipeline, golden: &'p GoldenNode) -> impl Iterator<Item = &'p str> {
    let is_read = move |name: &String| {
        pipeline.synthetic_for(golden).is_none()
            && golden.inputs.iter().all(|(view, _)| view != name)
    };
    let sources = pipeline
        .sources()
        .filter(move |(node, source)| !source.previous && is_read(&node.name));
    golden
        .files()
        .chain(sources.map(|(_, source)| &source.location.path))
        .map(String::as_str)
}

fn digest(
    tree: &dyn FileTree,
    start: String,
    of_file: impl Fn(&str, FileStat) -> Option<String>,
) -> Option<blake3::Hash> {
    let mut hasher = blake3::Hasher::new();
    let mut open = vec![start];
    for _ in 0..MAX_ENTRIES {
        let Some(path) = open.pop() else {
            return Some(hasher.finalize());
        };
        // A missing file, a dangling symlink and a symlink in a commit are indistinguishable, so
        // give up.
        let stat = if path.is_empty() {
            None
        } else {
            Some(tree.stat(&path)?)
        };

        let content = if let Some(stat) = stat.filter(|stat| !stat.is_dir) {
            of_file(&path, stat)?
        } else {
            let names = tree
                .names(&path)
                .into_iter()
                .filter(|name| name != ".git" && name != runi_state::DIRECTORY);
            open.extend(names.map(|name| {
                if path.is_empty() {
                    name
                } else {
                    format!("{path}/{name}")
                }
            }));
            String::new()
        };
        hasher.update(format!("{path}\0{content}\0").as_bytes());
    }

    None
}
