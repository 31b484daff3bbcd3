//! Selects scenarios by name, tag and dependencies, and sorts them topologically.
//!
//! ```text
//! trades            the scenario with this slug or exact name; globs such as `trades-*` are allowed
//! all_trades        if no scenario has this name, those that write the dataset
//! tag:nightly       every scenario with the tag `@nightly` (also written `@nightly`)
//! layer:silver      every scenario in the layer
//! domain:finance    every scenario in the domain
//! +trades           the scenario and everything upstream of it
//! trades+           the scenario and everything downstream of it
//! +trades+          both
//! !trades+          removes the scenarios of any selector from the selection: `--exclude`
//! ```
//!
//! A scenario includes its materialized steps. Each of them can also be selected by its own slug.

use crate::check::ScenarioFacts;
use runi_model::diagnostics::nearest;
use runi_model::glob::{is_glob, matcher};
use runi_model::graph::{Direction, ScenarioGraph};
use std::collections::BTreeSet;

/// The prefix of a selector that removes its scenarios from the selection.
pub const EXCLUDE: char = '!';

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScenarioSelector {
    pub target: SelectorTarget,
    /// Whether the upstream scenarios of the matches are selected too.
    pub upstream: bool,
    /// Whether the downstream scenarios of the matches are selected too.
    pub downstream: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SelectorTarget {
    /// A slug, an exact name, a glob over slugs, or the name of a dataset.
    Name(String),
    Tag(String),
    Layer(String),
    Domain(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SelectError {
    #[error("the selector `{0}` is empty")]
    Empty(String),
    #[error("no scenario matches `{selector}`")]
    NoMatch {
        selector: String,
        /// The scenario that was probably meant.
        near: Option<String>,
    },
    #[error("the scenarios {} read each other's output in a cycle", .0.join(", "))]
    Cycle(Vec<String>),
}

impl ScenarioSelector {
    /// Parses one selector.
    ///
    /// # Errors
    /// [`SelectError::Empty`] if the name is missing.
    pub fn parse(text: &str) -> Result<Self, SelectError> {
        let trimmed = text.trim();
        let (upstream, rest) = trimmed
            .strip_prefix('+')
            .map_or((false, trimmed), |rest| (true, rest));
        let (downstream, rest) = rest
            .strip_suffix('+')
            .map_or((false, rest), |rest| (true, rest));

        let target = match rest.split_once(':') {
            Some(("tag", tag)) => SelectorTarget::Tag(tag.trim_start_matches('@').to_owned()),
            Some(("layer", layer)) => SelectorTarget::Layer(layer.to_owned()),
            Some(("domain", domain)) => SelectorTarget::Domain(domain.to_owned()),
            _ => match rest.strip_prefix('@') {
                Some(tag) => SelectorTarget::Tag(tag.to_owned()),
                None => SelectorTarget::Name(rest.to_owned()),
            },
        };

        let (SelectorTarget::Name(word)
        | SelectorTarget::Tag(word)
        | SelectorTarget::Layer(word)
        | SelectorTarget::Domain(word)) = &target;
        if word.is_empty() {
            return Err(SelectError::Empty(text.to_owned()));
        }

        Ok(Self {
            target,
            upstream,
            downstream,
        })
    }

    /// The indexes of the matching scenarios. A scenario's name takes precedence over a dataset's.
    fn find(&self, scenarios: &[&ScenarioFacts]) -> Vec<usize> {
        let indexes = |matches: &dyn Fn(&ScenarioFacts) -> bool| -> Vec<usize> {
            let all = scenarios.iter().enumerate();
            all.filter(|(_, scenario)| matches(scenario))
                .map(|(index, _)| index)
                .collect()
        };

        let found = indexes(&|scenario| self.matches(scenario));
        match &self.target {
            SelectorTarget::Name(name) if found.is_empty() => {
                indexes(&|scenario| scenario.sinks.iter().any(|sink| sink.view == *name))
            }
            _ => found,
        }
    }

    fn matches(&self, scenario: &ScenarioFacts) -> bool {
        match &self.target {
            SelectorTarget::Name(name) => {
                let matches_glob =
                    || matcher(name).is_some_and(|glob| glob.is_match(&scenario.slug));
                scenario.slug == *name
                    || scenario.name == *name
                    || (is_glob(name) && matches_glob())
            }
            SelectorTarget::Tag(tag) => scenario
                .labels
                .iter()
                .any(|label| label.trim_start_matches('@') == tag),
            SelectorTarget::Layer(layer) => scenario.layer.as_ref() == Some(layer),
            SelectorTarget::Domain(domain) => scenario.domain.as_ref() == Some(domain),
        }
    }
}

/// The indexes in `found`, and those of the parts that compute the materialized steps of these
/// scenarios.
fn with_parts(scenarios: &[&ScenarioFacts], found: impl IntoIterator<Item = usize>) -> Vec<usize> {
    let mut found: BTreeSet<usize> = found.into_iter().collect();
    let slugs: BTreeSet<&String> = found
        .iter()
        .filter_map(|index| Some(&scenarios.get(*index)?.slug))
        .collect();

    for (index, scenario) in scenarios.iter().enumerate() {
        let whole = scenario.part_of.as_ref();
        if whole.is_some_and(|slug| slugs.contains(slug)) {
            found.insert(index);
        }
    }
    found.into_iter().collect()
}

/// The selected scenarios as indexes into `scenarios`, upstream first.
///
/// Unless a selector includes scenarios, all are selected. Exclusions apply last.
///
/// # Errors
/// When a selector is empty or matches nothing, or when the selection has a cycle.
pub fn select(
    scenarios: &[&ScenarioFacts],
    selectors: &[String],
) -> Result<Vec<usize>, SelectError> {
    let graph = ScenarioGraph::new(
        scenarios
            .iter()
            .map(|scenario| (scenario.inputs(), scenario.outputs())),
    );
    let mut selected: BTreeSet<usize> = BTreeSet::new();
    let mut excluded: BTreeSet<usize> = BTreeSet::new();
    if selectors.iter().all(|text| text.starts_with(EXCLUDE)) {
        selected.extend(0..scenarios.len());
    }

    for text in selectors {
        let (text, matched) = match text.strip_prefix(EXCLUDE) {
            Some(rest) => (rest, &mut excluded),
            None => (text.as_str(), &mut selected),
        };
        let selector = ScenarioSelector::parse(text)?;
        let found = with_parts(scenarios, selector.find(scenarios));

        if found.is_empty() {
            let near = match &selector.target {
                SelectorTarget::Name(name) => {
                    nearest(name, scenarios.iter().map(|s| s.slug.as_str())).map(str::to_owned)
                }
                SelectorTarget::Tag(_) | SelectorTarget::Layer(_) | SelectorTarget::Domain(_) => {
                    None
                }
            };
            return Err(SelectError::NoMatch {
                selector: text.to_owned(),
                near,
            });
        }

        if selector.upstream {
            matched.extend(graph.reachable(&found, Direction::Upstream));
        }
        if selector.downstream {
            let downstream = graph.reachable(&found, Direction::Downstream);
            matched.extend(with_parts(scenarios, downstream));
        }
        matched.extend(found);
    }

    selected.retain(|index| !excluded.contains(index));
    graph.order(&selected).map_err(|cycle| {
        SelectError::Cycle(
            cycle
                .into_iter()
                .filter_map(|i| scenarios.get(i))
                .map(|scenario| format!("`{}`", scenario.slug))
                .collect(),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::EndpointFacts;
    use runi_model::diagnostic::SpanTarget;
    use runi_model::ir::RecordFormat;

    fn endpoint(path: &str) -> EndpointFacts {
        EndpointFacts::new(path.to_owned(), RecordFormat::Parquet, SpanTarget::File)
    }

    fn scenario(slug: &str, inputs: &[&str], outputs: &[&str]) -> ScenarioFacts {
        let endpoints = |paths: &[&str]| paths.iter().map(|path| endpoint(path)).collect();
        ScenarioFacts {
            slug: slug.to_owned(),
            name: slug.to_uppercase(),
            sources: endpoints(inputs),
            sinks: endpoints(outputs),
            ..ScenarioFacts::default()
        }
    }

    fn chain() -> Vec<ScenarioFacts> {
        let mut scenarios = vec![
            scenario("report", &["silver/*.parquet"], &["gold/report.csv"]),
            scenario(
                "clean",
                &["bronze/trades.jsonl"],
                &["silver/trades.parquet"],
            ),
            scenario("ingest", &["data/trades.csv"], &["bronze/trades.jsonl"]),
            scenario("other", &["data/other.csv"], &["out/other.csv"]),
        ];
        scenarios[1].sinks[0].view = "trades".to_owned();
        scenarios[2].sinks[0].view = "other".to_owned();
        scenarios[3].labels = vec!["nightly".to_owned()];
        scenarios[1].layer = Some("silver".to_owned());
        scenarios
    }

    fn slugs(selectors: &[&str]) -> Vec<String> {
        let scenarios = chain();
        let selectors: Vec<String> = selectors.iter().map(|s| (*s).to_owned()).collect();
        select(&scenarios.iter().collect::<Vec<_>>(), &selectors)
            .unwrap()
            .into_iter()
            .map(|i| scenarios[i].slug.clone())
            .collect()
    }

    #[test]
    fn scenarios_run_after_those_they_read_from() {
        assert_eq!(slugs(&[]), ["ingest", "clean", "report", "other"]);
    }

    #[test]
    fn selectors_follow_the_graph() {
        assert_eq!(slugs(&["clean"]), ["clean"]);
        assert_eq!(slugs(&["CLEAN"]), ["clean"]);
        assert_eq!(slugs(&["+clean"]), ["ingest", "clean"]);
        assert_eq!(slugs(&["clean+"]), ["clean", "report"]);
        assert_eq!(slugs(&["+clean+"]), ["ingest", "clean", "report"]);
        assert_eq!(slugs(&["@nightly", "layer:silver"]), ["clean", "other"]);
        assert_eq!(slugs(&["tag:nightly"]), ["other"]);
        assert_eq!(slugs(&["*e*"]), ["ingest", "clean", "report", "other"]);
    }

    #[test]
    fn a_dataset_selects_its_writer_unless_a_scenario_has_its_name() {
        assert_eq!(slugs(&["+trades"]), ["ingest", "clean"]);
        assert_eq!(slugs(&["other"]), ["other"]);
    }

    #[test]
    fn exclusions_apply_last() {
        assert_eq!(slugs(&["!clean+"]), ["ingest", "other"]);
        assert_eq!(slugs(&["!ingest", "+report"]), ["clean", "report"]);
        assert_eq!(slugs(&["other", "!@nightly"]), [""; 0]);
    }

    #[test]
    fn a_selector_without_matches_gives_a_suggestion() {
        let scenarios = chain();
        let select = |selector: &str| {
            select(
                &scenarios.iter().collect::<Vec<_>>(),
                &[selector.to_owned()],
            )
        };
        let error = select("claen").unwrap_err();
        assert_eq!(
            error,
            SelectError::NoMatch {
                selector: "claen".to_owned(),
                near: Some("clean".to_owned())
            }
        );
        assert_eq!(
            select("++").unwrap_err(),
            SelectError::Empty("++".to_owned())
        );
    }

    #[test]
    fn a_cycle_has_no_order() {
        let scenarios = [
            scenario("a", &["y"], &["x"]),
            scenario("b", &["x"], &["y"]),
            scenario("c", &["x"], &[]),
        ];
        let error = select(&scenarios.iter().collect::<Vec<_>>(), &[]).unwrap_err();
        assert_eq!(
            error,
            SelectError::Cycle(vec!["`a`".to_owned(), "`b`".to_owned()])
        );
    }
}
