//! The contents of a feature file.

use super::{ArgValue, ItemSpans, Spanned, StepDef, StepUse, TagArgs};
use rowan::TextRange;
use runi_model::contract::{AcceptedChange, PrivacyRelease};
use runi_model::interval::IntervalUnit;
use runi_model::ir::{AlertEvent, ResourceRequest, ScenarioRetry};
use runi_model::name::{self, SinkArgs};
use runi_model::scalar::{Duration, Percent};
use runi_model::schedule::Schedule;
use runi_model::zone::Zone;

/// SQL text and its range. The text is a copy of the file's bytes, so that offsets in the text are
/// offsets in the range.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SpannedSql {
    /// An expression, a `select`, or a name.
    pub text: String,
    pub range: TextRange,
}

/// The condition of a `@when`, `@then` or `@assert`: `"title": expression`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TitledSql {
    pub title: Option<Spanned<String>>,
    pub sql: SpannedSql,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FeatureFile {
    /// The title after `Feature:`.
    pub name: Option<Spanned<String>>,
    pub doc: String,
    /// The scenarios as they are written.
    pub scenarios: Vec<ScenarioDef>,
    pub steps: Vec<StepDef>,
    pub spans: ItemSpans,
}

impl FeatureFile {
    /// The [units](ScenarioDef::units) of all scenarios, in order.
    pub fn units(&self) -> impl Iterator<Item = &ScenarioDef> {
        self.scenarios.iter().flat_map(ScenarioDef::units)
    }
}

/// `@module(layer=…, domain=…)`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ModuleTag {
    /// `bronze`, `silver` or `gold`.
    pub layer: Option<Spanned<String>>,
    pub domain: Option<Spanned<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ScenarioDef {
    pub name: Spanned<String>,
    /// The whole item.
    pub range: TextRange,
    /// Whether a part could not be read. A source, step or sink may then be missing, and an unknown
    /// name may refer to it.
    pub damaged: bool,
    pub doc: String,
    pub module: ModuleTag,
    pub herd: Option<Spanned<String>>,
    /// Other tags above it, such as `@nightly`; selectors use them.
    pub labels: Vec<Spanned<String>>,
    pub accepted: Vec<Spanned<AcceptedChange>>,
    pub sources: Vec<SourceTag>,
    pub steps: Vec<StepUse>,
    pub sinks: Vec<SinkTag>,
    /// `` `checks` `` at the end of `Then` lines.
    pub checks: Vec<ThenCheck>,
    /// The lines of prose, in order.
    pub narration: Vec<Narration>,
    pub quality: Vec<QualityTag>,
    /// Expressions over `read(x)`, `valid(x)`, `invalid(x)` and `rows(step)`.
    pub asserts: Vec<TitledSql>,
    pub alerts: Vec<AlertTag>,
    pub window: Option<WindowTag>,
    /// `@interval(day)`.
    pub interval: Option<Spanned<IntervalUnit>>,
    /// The value of `zone=` in `@interval`.
    pub interval_zone: Option<Spanned<Zone>>,
    /// The value of `lookback=` in `@interval`, or 0.
    pub lookback: u16,
    /// `@schedule("0 6 * * *", zone=Europe/Paris)`.
    pub schedule: Option<Spanned<Schedule>>,
    /// `@retry(times=3, backoff=30s)`.
    pub retry: Option<Spanned<ScenarioRetry>>,
    /// `@timeout(1h)`.
    pub timeout: Option<Spanned<Duration>>,
    /// `@resources(cpu=2, memory=4GiB)`.
    pub resources: Option<Spanned<ResourceRequest>>,
    pub synthetic: Option<SyntheticTag>,
    pub goldens: Vec<GoldenTag>,
    pub examples: Vec<ExamplesBlock>,
    /// The scenarios that `@materialize` cuts it into: one for each materialized step, and then
    /// the rest, which has its name. Empty if it is not cut.
    pub parts: Vec<ScenarioDef>,
    /// For a part, the name of the scenario as it is written.
    pub part_of: Option<String>,
}

impl ScenarioDef {
    /// The scenarios that run for it: its parts, or else itself.
    #[must_use]
    pub fn units(&self) -> &[Self] {
        if self.parts.is_empty() {
            std::slice::from_ref(self)
        } else {
            &self.parts
        }
    }

    /// The slug of the scenario as it is written. The overrides of an environment use it, so that
    /// they apply in every part.
    #[must_use]
    pub fn written_slug(&self) -> String {
        name::slug(self.part_of.as_ref().unwrap_or(&self.name.value))
    }

    /// The value of `zone=` in `@interval`.
    #[must_use]
    pub fn zone(&self) -> Option<Zone> {
        self.interval_zone.as_ref().map(|zone| zone.value)
    }

    /// The names of its sinks, in order.
    #[must_use]
    pub fn sink_names(&self) -> Vec<String> {
        name::sink_names(self.sinks.iter().map(SinkTag::naming_args))
    }

    /// The SQL of its own steps, of its checks and of its sinks.
    pub fn sql(&self) -> impl Iterator<Item = &SpannedSql> {
        let routes = self.sinks.iter().filter_map(|sink| match &sink.route {
            SinkRoute::When(sql) => Some(sql),
            _ => None,
        });
        self.steps
            .iter()
            .flat_map(|step| step.body.sql())
            .chain(self.checks.iter().map(|check| &check.sql))
            .chain(routes)
    }
}

/// `@source(type=…, …) as name`, or `@source(dataset)`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceTag {
    /// `as name`; without it, the name of the dataset, or that of the contract in snake case.
    pub name: Option<Spanned<String>>,
    /// The sink of another scenario that it reads: `orders`, or `clean-orders.orders`.
    pub dataset: Option<Spanned<String>>,
    /// The named arguments.
    pub args: TagArgs,
    /// Releases for the rows that its contract's rules reject.
    pub releases: Vec<Spanned<PrivacyRelease>>,
    /// Whether the parser reported a problem in it, so that arguments may be missing.
    pub damaged: bool,
    /// The tag. If only a query names the dataset, the first mention there.
    pub range: TextRange,
}

impl SourceTag {
    /// The name of its view.
    #[must_use]
    pub fn view(&self) -> String {
        let alias = self.name.as_ref().map(|name| name.value.as_str());
        let dataset = self
            .dataset
            .as_ref()
            .and_then(|dataset| dataset.value.rsplit('.').next());
        name::source_name(alias.or(dataset), self.args.text("contract"))
    }

    /// Whether its location or its columns come from the scenario that writes its data.
    #[must_use]
    pub fn needs_writer(&self) -> bool {
        self.dataset.is_some()
            || self.args.named("contract").is_none() && self.args.text("type") != Some("previous")
    }

    /// Whether it has no tag, because only a query names its dataset.
    #[must_use]
    pub fn is_implicit(&self) -> bool {
        self.dataset
            .as_ref()
            .is_some_and(|dataset| dataset.range == self.range)
    }
}

/// `@sink(…) when … | otherwise`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SinkTag {
    /// `@sink(orders)` and a bare `@sink` have a `name=` here.
    pub args: TagArgs,
    pub route: SinkRoute,
    /// The number of steps above it. The sink reads the last of them, or `source` if there is none.
    pub after: usize,
    /// The index of a source. It is 0, unless the sink reads a step that another part materializes.
    pub source: usize,
    /// Whether the parser reported a problem in it, so that arguments may be missing.
    pub damaged: bool,
    pub range: TextRange,
}

impl SinkTag {
    /// An argument that only lowering adds. Its value is appended to the name of the file or the
    /// table, after the environment has chosen the location.
    pub(crate) const LOCATION_SUFFIX: &'static str = "#suffix";

    /// An argument that only lowering adds, to a sink with a default location. That location is then
    /// a directory with a file for each interval.
    pub(crate) const PER_INTERVAL: &'static str = "#per_interval";

    /// Whether the environment decides where it writes.
    #[must_use]
    pub fn has_default_location(&self) -> bool {
        self.args.has_default_location()
    }

    /// Its name, without the number of a repeated name.
    #[must_use]
    pub fn base_name(&self) -> String {
        name::sink_name(self.naming_args())
    }

    fn naming_args(&self) -> SinkArgs<'_> {
        SinkArgs {
            name: self.args.text("name"),
            is_quarantine: self.route == SinkRoute::Invalid,
            contract: self.args.text("contract"),
            // A table can begin with its schema.
            target: self
                .args
                .text("table")
                .and_then(|table| table.rsplit('.').next())
                .or_else(|| self.args.text("path"))
                .or_else(|| self.args.text("topic")),
        }
    }
}

/// The rows that a sink receives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SinkRoute {
    All,
    /// The valid rows that match the condition and that no earlier `when` sink of the step took.
    When(SpannedSql),
    /// The valid rows that no `when` sink of the step took.
    Otherwise,
    /// The quarantine (`on=invalid`).
    Invalid,
}

/// A code span at the end of a `Then` line. It is checked on the rows that reach the sinks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ThenCheck {
    /// The prose before the span.
    pub title: String,
    pub sql: SpannedSql,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum NarrationWord {
    Given,
    When,
    Then,
    /// Continues the line before.
    And,
    /// An exception to the line before.
    But,
}

/// One line of prose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Narration {
    pub word: NarrationWord,
    /// `Given`, `When` or `Then`: `And` and `But` have the kind of the line before.
    pub kind: NarrationWord,
    /// The rest of the line, without a check.
    pub text: String,
    /// The code spans that are names and not checks.
    pub names: Vec<Spanned<String>>,
    /// Whether it ends with a check.
    pub checked: bool,
    pub range: TextRange,
}

/// `@quality(max_invalid=1%, of=trades)`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QualityTag {
    /// The maximum share of quarantined rows.
    pub max_invalid: Option<Spanned<Percent>>,
    /// The minimum number of valid rows.
    pub min_rows: Option<Spanned<u64>>,
    /// The source; all sources if it is missing.
    pub of: Option<Spanned<String>>,
    pub range: TextRange,
}

/// `@alert(on=quality, to="…")`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlertTag {
    pub on: Spanned<AlertEvent>,
    /// The name of an alert target of the environment, a file, or an http(s) address.
    pub to: Spanned<String>,
    pub range: TextRange,
}

/// `@window(5m, on=column, watermark=30s, late=quarantine)`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WindowTag {
    /// Length of a tumbling or sliding window.
    pub length: Option<Duration>,
    /// Hop of a sliding window.
    pub every: Option<Duration>,
    /// Gap of a session window.
    pub session: Option<Duration>,
    pub on: Option<Spanned<String>>,
    /// The columns that separate the sessions.
    pub by: Vec<Spanned<String>>,
    /// How late a row may be.
    pub watermark: Option<Duration>,
    /// The idle timeout, after which a partition without records no longer holds back the
    /// watermark.
    pub idle: Option<Duration>,
    /// `filter`, `quarantine` or `update`.
    pub late: Option<Spanned<String>>,
    /// How long after the watermark a row still updates its windows.
    pub lateness: Option<Duration>,
    /// The time zone in which days start, if it is not that of the event time.
    pub zone: Option<Spanned<Zone>>,
    pub range: TextRange,
}

/// `@synthetic(rows=100, seed=7)`, with the defaults of missing arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyntheticTag {
    pub rows: u64,
    pub seed: u64,
    pub range: TextRange,
}

/// `@golden(input="…", output="…")`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GoldenTag {
    /// Rows of the source named in `of`, or of the first source.
    pub input: Option<Spanned<String>>,
    /// Expected rows of the sink, or of the quarantine.
    pub output: Spanned<String>,
    /// All arguments, including `<source>=path` for further inputs, and `sink=`.
    pub args: TagArgs,
    pub range: TextRange,
}

impl GoldenTag {
    /// The arguments that say how rows are compared.
    pub const MODES: [&'static str; 5] = ["order", "key", "columns", "ignore", "tolerance"];

    /// The arguments `<source>=path`. One of the `sources` takes precedence over a setting with its
    /// name.
    pub fn named_inputs<'a>(
        &'a self,
        sources: &'a [String],
    ) -> impl Iterator<Item = (&'a Spanned<String>, &'a Spanned<ArgValue>)> {
        self.args
            .items
            .iter()
            .filter_map(|arg| Some((arg.name.as_ref()?, &arg.value)))
            .filter(|(name, _)| {
                let is_setting = (name.value == "before"
                    || Self::MODES.contains(&name.value.as_str()))
                    && !sources.contains(&name.value);
                !is_setting && !matches!(name.value.as_str(), "input" | "output" | "of" | "sink")
            })
    }
}

/// An `Examples:` block: input tables, `become`, output tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExamplesBlock {
    pub title: Spanned<String>,
    /// Arguments of a reusable step, from `with name=value, …` after the title.
    pub args: TagArgs,
    /// Input rows: one table without a name for a step, one named table per source for a scenario.
    pub input: Vec<ExampleTable>,
    /// Expected rows. In a scenario, the tables are named after sinks, or `invalid`.
    pub output: Vec<ExampleTable>,
    pub range: TextRange,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExampleTable {
    /// The view (`Given trades`) or the sink whose rows these are.
    pub name: Option<Spanned<String>>,
    pub header: Vec<Spanned<String>>,
    pub rows: Vec<TableRow>,
    pub range: TextRange,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableRow {
    /// `None` for an empty cell or a bare `null`; quoted cells are unquoted.
    pub cells: Vec<Spanned<Option<String>>>,
    pub range: TextRange,
}
