//! The state of a shell: its named results and its current table. A failed line leaves the state
//! unchanged.

use crate::catalog::{CatalogColumns, ReplCatalog};
use crate::chain::{ChainPlan, StepChain};
use crate::error::ReplError;
use crate::export::ExportHost;
use crate::operations::{OPERATIONS, plain_keys, table};
use crate::rows::{self, PreviewRows, RowRequest, StopCondition};
use crate::select::{SelectBuilder, SelectOrder};
use crate::tokens::{self, Kind, Token, find, join, split};
use runi_model::ir::DataLocation;
use runi_model::record::RunRecord;
use runi_model::sql::readable_name;
use runi_model::text::plural;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

/// The timeout of a live preview.
const PREVIEW_TIME: Duration = Duration::from_secs(2);

/// An interactive session: a catalog, named results and the current table.
#[derive(Debug, Clone)]
pub struct ReplSession {
    pub(crate) chain: StepChain,
    pub(crate) names: BTreeMap<String, SelectBuilder>,
    pub(crate) current: Option<(SelectBuilder, CatalogColumns)>,
    /// The number of rows that a line shows.
    pub(crate) limit: usize,
    /// The scenario of `:step`, and the position of its next source or step.
    pub(crate) stepping: Option<(String, usize)>,
    /// Whether an assignment also prints its rows.
    shows_named: bool,
}

/// What to display for an evaluated line.
#[derive(Debug, Clone, Default)]
pub enum ReplOutput {
    #[default]
    Nothing,
    Rows(PreviewRows),
    /// One row, to be shown with a line for each column.
    Record(PreviewRows),
    Text(String),
    Quit,
}

/// The result of evaluating a line: its output and any notes.
#[derive(Debug, Clone, Default)]
pub struct ReplReply {
    pub output: ReplOutput,
    pub notes: Vec<ReplyNote>,
}

/// A message that accompanies a reply.
#[derive(Debug, Clone)]
pub enum ReplyNote {
    Info(String),
    Warning(String),
    /// What to do next.
    Help(String),
}

impl From<ReplOutput> for ReplReply {
    fn from(output: ReplOutput) -> Self {
        Self {
            output,
            notes: Vec::new(),
        }
    }
}

/// Separates `name =` from the rest of a line.
pub(crate) fn named<'a, 'l>(tokens: &'a [Token<'l>]) -> (Option<&'l str>, &'a [Token<'l>]) {
    match tokens {
        [name, equals, rest @ ..] if name.kind == Kind::Word && equals.is("=") => {
            (Some(name.text), rest)
        }
        _ => (None, tokens),
    }
}

/// A warning for each source or step that skipped invalid rows.
pub(crate) fn invalid_row_warnings(record: &RunRecord) -> Vec<ReplyNote> {
    let mut notes = Vec::new();
    for stage in record.stages.iter().filter(|stage| stage.quarantined > 0) {
        let read = plural(stage.rows_in, "row");
        notes.push(ReplyNote::Warning(format!(
            "`{}` left out {} of the {read} that it has read as invalid",
            stage.name, stage.quarantined
        )));
    }
    notes
}

pub(crate) fn is_sql(tokens: &[Token<'_>]) -> bool {
    match tokens {
        [first, next, ..] if first.is("select") && first.touches(next) && next.is("(") => {
            find(tokens, "from").next().is_some()
        }
        [first, _, ..] if first.is("from") => true,
        [first, ..] => first.is("select") || first.is("with"),
        [] => false,
    }
}

impl ReplSession {
    /// Creates a session that shows up to `limit` rows per line. Assignments print their rows only
    /// if `is_interactive` is set.
    #[must_use]
    pub fn new(catalog: ReplCatalog, limit: usize, is_interactive: bool) -> Self {
        let chain = StepChain {
            catalog: Arc::new(catalog),
            steps: Vec::new(),
        };
        let only = chain
            .catalog
            .tables
            .keys()
            .next()
            .filter(|_| chain.catalog.tables.len() == 1);
        let current = only.map(|name| (SelectBuilder::of(name), chain.columns(name)));
        Self {
            chain,
            names: BTreeMap::new(),
            current,
            limit,
            stepping: None,
            shows_named: is_interactive,
        }
    }

    /// Evaluates a line. Setting `stop` cancels it.
    ///
    /// # Errors
    ///
    /// If the line is invalid, or its query fails or is cancelled.
    pub fn run(
        &mut self,
        line: &str,
        host: &dyn ExportHost,
        stop: &AtomicBool,
    ) -> Result<ReplReply, ReplError> {
        let mut next = self.clone();
        let stop = StopCondition {
            flag: stop,
            deadline: None,
        };

        let reply = match self.command_in(line) {
            Some(command) => next.command(&command, host, stop)?,
            None => next.query(line, stop)?,
        };
        *self = next;
        Ok(reply)
    }

    /// As [`Self::run`], for a line that is known to be a query.
    pub(crate) fn run_query(
        &mut self,
        sql: &str,
        stop: &AtomicBool,
    ) -> Result<ReplReply, ReplError> {
        self.query(
            sql,
            StopCondition {
                flag: stop,
                deadline: None,
            },
        )
    }

    /// The command of a line, without its colon. Some commands also have the names that other shells
    /// give them, unless a table has that name.
    fn command_in(&self, line: &str) -> Option<String> {
        let line = line.trim();
        if let Some(command) = line.strip_prefix(':') {
            return Some(command.to_owned());
        }

        let words: Vec<&str> = line.trim_end_matches(';').split_whitespace().collect();
        let (first, arguments) = words.split_first()?;
        if self.names.contains_key(*first) || self.chain.catalog.tables.contains_key(*first) {
            return None;
        }

        match (first.to_lowercase().as_str(), arguments) {
            ("exit" | "quit", []) => Some("quit".to_owned()),
            ("help", []) => Some("help".to_owned()),
            ("show", [what]) if what.eq_ignore_ascii_case("tables") => Some("tables".to_owned()),
            ("describe" | "desc", [] | [_]) => Some(format!("columns {}", arguments.concat())),
            _ => None,
        }
    }

    /// The first rows of a line that is being typed. Returns `None` if the line is invalid, reads
    /// anything but local files, or times out.
    #[must_use]
    pub fn preview(&self, line: &str, limit: usize, stop: &AtomicBool) -> Option<PreviewRows> {
        let tokens = tokens::checked(line)
            .ok()
            .filter(|tokens| !tokens.is_empty())?;
        let mut next = self.clone();
        let select = next.lower(named(&tokens).1).ok()?;
        let plan = next.chain.plan(&select).ok()?;
        let is_file =
            |location: &DataLocation| location.scheme().is_none() && !location.format.is_database();
        if !plan.pipeline.locations().all(is_file) {
            return None;
        }

        let stop = StopCondition {
            flag: stop,
            deadline: Some(Instant::now() + PREVIEW_TIME),
        };
        self.first(&plan, &select, limit, stop)
            .ok()
            .map(|(rows, _)| rows)
    }

    /// Whether a line may contain a sensitive value, because it has a literal and names a sensitive
    /// column.
    ///
    /// A failed line may have a misspelled column or an unquoted value, so it counts as private if
    /// the session has any sensitive column.
    #[must_use]
    pub fn is_private(&self, line: &str, has_failed: bool) -> bool {
        let of_tables = self
            .chain
            .catalog
            .tables
            .values()
            .flat_map(|entry| &entry.node.sensitive);
        let own = self
            .chain
            .steps
            .iter()
            .map(|step| &step.columns)
            .chain(self.current.iter().map(|(_, columns)| columns));
        let hidden: Vec<&String> = of_tables
            .chain(own.flat_map(|columns| &columns.sensitive))
            .collect();

        let names_one = |tokens: &[Token<'_>]| {
            tokens.iter().filter_map(Token::name).any(|name| {
                hidden
                    .iter()
                    .any(|hidden| hidden.eq_ignore_ascii_case(&name))
            })
        };

        let tokens = tokens::lex(line);
        let is_in_value = self
            .current
            .as_ref()
            .is_some_and(|(select, columns)| select.is_value && !columns.sensitive.is_empty());
        let has_literal = |part: &&[Token<'_>]| {
            !part.first().is_some_and(|first| first.is("take"))
                && part.iter().any(|token| {
                    matches!(
                        token.kind,
                        Kind::Text | Kind::Name | Kind::Number | Kind::Open
                    )
                })
        };

        (has_failed && !hidden.is_empty())
            || ((is_in_value || names_one(&tokens)) && split(&tokens, "|").iter().any(has_literal))
    }

    fn query(&mut self, line: &str, stop: StopCondition<'_>) -> Result<ReplReply, ReplError> {
        let tokens = tokens::checked(line)?;
        if tokens.is_empty() {
            return Ok(ReplReply::default());
        }

        let (name, tokens) = named(&tokens);
        if tokens.is_empty() {
            return Err(ReplError::new("a table or a query is missing after `=`")
                .help("write `NAME = _` for the last result"));
        }

        let mut select = self.lower(tokens)?;
        if let Some(name) = name {
            if !name.starts_with(char::is_alphabetic)
                || OPERATIONS
                    .iter()
                    .any(|(operation, _)| operation.eq_ignore_ascii_case(name))
            {
                return Err(
                    ReplError::new(format!("a result cannot have the name `{name}`"))
                        .at(name)
                        .help("choose another name"),
                );
            }
            let named = self.chain.close(&select, Some(name))?;
            self.names.insert(name.to_owned(), named.clone());
            let reply = if self.shows_named {
                self.show(select, stop)?
            } else {
                ReplReply::default()
            };
            self.current = Some((named.clone(), self.chain.columns(&named.from)));
            return Ok(reply);
        }

        // A bare table that was sorted before shows its rows in this order.
        select.is_changed |= matches!(select.order, SelectOrder::By(..));
        self.show(select, stop)
    }

    /// Shows the first rows, and makes the table the current one.
    fn show(
        &mut self,
        select: SelectBuilder,
        stop: StopCondition<'_>,
    ) -> Result<ReplReply, ReplError> {
        let plan = self.chain.plan(&select)?;
        let (rows, record) = self.first(&plan, &select, self.limit, stop)?;
        self.current = Some((select, CatalogColumns::of(&plan.node)));

        let mut reply = self.reply(rows, &record);
        reply
            .notes
            .extend(plan.warnings.into_iter().map(ReplyNote::Warning));
        Ok(reply)
    }

    pub(crate) fn first(
        &self,
        plan: &ChainPlan,
        select: &SelectBuilder,
        limit: usize,
        stop: StopCondition<'_>,
    ) -> Result<(PreviewRows, RunRecord), ReplError> {
        let enough = Some(select.limit.unwrap_or(usize::MAX).min(limit + 1));
        rows::find(
            plan,
            RowRequest::First { limit, enough },
            &self.chain.catalog.options,
            stop,
        )
        .map(|(found, record)| (found.rows, record))
    }

    pub(crate) fn reply(&self, rows: PreviewRows, record: &RunRecord) -> ReplReply {
        let mut notes = Vec::new();
        if rows.has_more {
            notes.push(ReplyNote::Info(format!(
                "the table shows only {}; `:limit N` shows more",
                plural(self.limit as u64, "row")
            )));
        }
        notes.extend(invalid_row_warnings(record));
        ReplReply {
            output: ReplOutput::Rows(rows),
            notes,
        }
    }

    pub(crate) fn current(&self) -> Result<&(SelectBuilder, CatalogColumns), ReplError> {
        self.current.as_ref().ok_or_else(|| {
            ReplError::new("no table is selected")
                .help("start the line with a table; `:tables` lists them")
        })
    }

    /// Lowers a line, without its `name =` prefix, to a `select`.
    pub(crate) fn lower(&mut self, tokens: &[Token<'_>]) -> Result<SelectBuilder, ReplError> {
        let parts = split(tokens, "|");
        let (first, rest) = parts
            .split_first()
            .map_or((tokens, &[][..]), |(first, rest)| (*first, rest));

        let is_table = |name: &String| {
            self.names.contains_key(name) || self.chain.catalog.tables.contains_key(name)
        };
        let is_operation = |token: &Token<'_>| {
            token.kind == Kind::Symbol || OPERATIONS.iter().any(|(name, _)| token.is(name))
        };

        let (select, operations) = match first {
            [] => (self.current()?.0.clone(), rest),
            [previous] if previous.is("_") => (self.current()?.0.clone(), rest),
            _ if is_sql(first) => (self.typed(first)?, rest),
            [name] if name.name().is_some_and(|name| is_table(&name)) || !is_operation(name) => (
                table(
                    &self.chain,
                    &self.names,
                    &name.name().unwrap_or_else(|| name.text.to_owned()),
                )?,
                rest,
            ),
            [name, _, ..]
                if !is_operation(name) && name.name().is_some_and(|name| is_table(&name)) =>
            {
                return Err(ReplError::new("a `|` is missing after the table")
                    .at(name.text)
                    .help(format!("write `{} | …`", name.text)));
            }
            _ => (self.current()?.0.clone(), parts.as_slice()),
        };

        operations.iter().try_fold(select, |select, operation| {
            self.chain.apply(select, operation, &self.names)
        })
    }

    /// Lowers a raw SQL query. `_` refers to the current table.
    fn typed(&mut self, tokens: &[Token<'_>]) -> Result<SelectBuilder, ReplError> {
        let (tokens, limit) = match tokens {
            [query @ .., word, count] if word.is("limit") && count.text.parse::<u32>().is_ok() => {
                (query, count.text.parse().ok())
            }
            query => (query, None),
        };

        let mut steps: BTreeMap<String, String> = BTreeMap::new();
        for name in tokens.iter().filter_map(Token::name) {
            if name == "_" && !steps.contains_key("_") {
                let current = self.current()?.0.clone();
                steps.insert(name, self.chain.close(&current, None)?.from);
            } else if let Ok(found) = table(&self.chain, &self.names, &name) {
                steps.insert(name, found.from);
            }
        }

        for pair in tokens.windows(2) {
            // The compiler only knows the tables that the line names, so it could not suggest
            // another one.
            if let [word, name] = pair
                && word.is("from")
                && steps.is_empty()
                && tokens
                    .iter()
                    .filter(|token| token.is("from") || token.is("with") || token.is("("))
                    .count()
                    == 1
            {
                let help = "name a file when you start the shell, as in `runi repl trades.csv`; \
                     `:tables` lists the tables";
                let name = name.name().ok_or_else(|| {
                    ReplError::new("`from` needs the name of a table")
                        .at(name.text)
                        .help(help)
                })?;
                table(&self.chain, &self.names, &name)?;
            }
        }

        let previous = steps.get("_").map(|step| (readable_name(step), 1));
        let mut sql = join(tokens, |at| {
            Ok(previous
                .clone()
                .filter(|_| tokens.get(at).is_some_and(|token| token.is("_"))))
        })?;

        // A reassigned name refers to a step with a different name.
        let renamed = steps
            .iter()
            .filter(|(name, step)| name != step && *name != "_");
        let views: Vec<String> = renamed
            .map(|(name, step)| {
                format!(
                    "{} as (select * from {})",
                    readable_name(name),
                    readable_name(step)
                )
            })
            .collect();
        if !views.is_empty() {
            let own = sql
                .get(4..)
                .filter(|_| tokens.first().is_some_and(|first| first.is("with")));
            sql = format!(
                "with {}{}",
                views.join(", "),
                own.map_or_else(|| format!(" {sql}"), |own| format!(",{own}"))
            );
        }

        let end = ["limit", "offset", "fetch"]
            .iter()
            .filter_map(|word| find(tokens, word).next())
            .min();
        let order = match find(tokens, "order")
            .last()
            .and_then(|at| tokens.get(at + 2..end.unwrap_or(tokens.len())))
        {
            Some(keys) => {
                match plain_keys(keys).filter(|_| !keys.iter().any(|token| token.is("-"))) {
                    Some(columns) => SelectOrder::By(join(keys, |_| Ok(None))?, columns),
                    None => SelectOrder::Lost,
                }
            }
            None => SelectOrder::None,
        };

        let others = steps.into_values().collect();
        let select = SelectBuilder {
            typed: Some(sql),
            alias: "previous".to_owned(),
            others,
            order,
            limit,
            is_changed: true,
            ..SelectBuilder::default()
        };

        // `take` cannot add a second limit.
        if end.is_some() {
            self.chain.close(&select, None)
        } else {
            Ok(select)
        }
    }
}
