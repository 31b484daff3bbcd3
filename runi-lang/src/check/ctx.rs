//! The context of every check: the current file, the rest of the workspace, the SQL engine, and the
//! diagnostics so far.

use super::interval::{BOUNDS, test_interval};
use super::location::{UndefinedVariable, interpolate};
use super::{ContractEntry, WorkspaceLookup};
use crate::ast::{ScenarioDef, SpannedSql, TagArgs};
use crate::workspace::plugin;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, TextRange, TextSize};
use runi_model::diagnostics::{names, types};
use runi_model::schema::Schema;
use runi_model::sql::{
    ImpossibleComparison, IntegerDivision, SqlBindings, SqlEngine, SqlError, SqlErrorKind,
    TypedExpr, TypedQuery,
};
use runi_model::types::DataType;
use std::cell::{Cell, RefCell};
use std::ops::Range;

pub(crate) struct CheckContext<'a> {
    /// The current file.
    pub(crate) path: &'a str,
    pub(crate) lookup: &'a dyn WorkspaceLookup,
    pub(crate) engine: &'a dyn SqlEngine,
    diagnostics: RefCell<Vec<Diagnostic>>,
    /// The current scenario: the index of its first diagnostic, and whether parts of it could not
    /// be parsed.
    scenario: Cell<(usize, bool)>,
    /// Whether the current scenario has an interval, so that `${start}` and `${end}` are known only
    /// when it runs.
    pub(super) has_interval: Cell<bool>,
    /// Whether the current scenario is a stream, whose sinks can add files to a directory.
    pub(super) is_stream: Cell<bool>,
    /// Whether an earlier check has verified that the scenario's own `select`s can run.
    pub(super) has_verified_queries: bool,
}

impl<'a> CheckContext<'a> {
    pub(crate) fn new(
        path: &'a str,
        lookup: &'a dyn WorkspaceLookup,
        engine: &'a dyn SqlEngine,
    ) -> Self {
        Self {
            path,
            lookup,
            engine,
            diagnostics: RefCell::default(),
            scenario: Cell::default(),
            has_interval: Cell::default(),
            is_stream: Cell::default(),
            has_verified_queries: false,
        }
    }

    /// A context for the file `path` with its own diagnostics, for checks whose problems are not
    /// reported.
    pub(crate) fn muted<'b>(&self, path: &'b str) -> CheckContext<'b>
    where
        'a: 'b,
    {
        CheckContext::new(path, self.lookup, self.engine)
    }

    pub(crate) fn span(&self, range: TextRange) -> DiagnosticSpan {
        DiagnosticSpan::range(self.path, range)
    }

    /// Starts a scenario. In a damaged one, an unknown name may be defined in the part that could
    /// not be parsed.
    pub(crate) fn begin_scenario(&self, scenario: &ScenarioDef) {
        self.scenario
            .set((self.diagnostics.borrow().len(), scenario.damaged));
        self.is_stream.set(false);
        self.has_interval.set(scenario.interval.is_some());
    }

    /// Reports a diagnostic. An unknown view is reported once per scenario, however often it is
    /// used.
    pub(crate) fn emit(&self, diagnostic: Diagnostic) {
        let (start, damaged) = self.scenario.get();
        let code = diagnostic.code.as_str();
        if damaged
            && [
                names::UNKNOWN_VIEW.id,
                names::UNKNOWN_SINK.id,
                names::NO_SOURCE.id,
            ]
            .contains(&code)
        {
            return;
        }
        let mut diagnostics = self.diagnostics.borrow_mut();
        let is_same = |other: &Diagnostic| {
            other.code == diagnostic.code && other.message == diagnostic.message
        };
        if code == names::UNKNOWN_VIEW.id && diagnostics.iter().skip(start).any(is_same) {
            return;
        }
        diagnostics.push(diagnostic);
    }

    /// Whether a diagnostic with the same code, severity and span was reported.
    pub(crate) fn has_reported(&self, diagnostic: &Diagnostic) -> bool {
        self.diagnostics.borrow().iter().any(|other| {
            other.code == diagnostic.code
                && other.severity == diagnostic.severity
                && other.span == diagnostic.span
        })
    }

    pub(crate) fn error_count(&self) -> usize {
        self.diagnostics
            .borrow()
            .iter()
            .filter(|diagnostic| diagnostic.is_error())
            .count()
    }

    /// The diagnostics, sorted by offset, without duplicates.
    pub(crate) fn finish(self) -> Vec<Diagnostic> {
        let mut diagnostics = self.diagnostics.into_inner();
        diagnostics.sort_by(|a, b| {
            let start = |diagnostic: &Diagnostic| {
                diagnostic
                    .span
                    .text_range()
                    .map_or(0, |range| u32::from(range.start()))
            };
            (start(a), &a.code, &a.message).cmp(&(start(b), &b.code, &b.message))
        });
        diagnostics.dedup();
        diagnostics.shrink_to_fit();
        diagnostics
    }

    /// Finds a contract, or reports at `span` that it does not exist.
    pub(crate) fn contract(&self, name: &str, span: DiagnosticSpan) -> Option<ContractEntry> {
        let entry = self.lookup.contract(name);
        if entry.is_none() {
            self.emit(names::unknown_contract(
                span,
                name,
                &self.lookup.contract_names(),
            ));
        }
        entry
    }

    /// The contract that `contract=` of a source or a sink names. An unknown one is not reported.
    pub(crate) fn contract_of(&self, args: &TagArgs) -> Option<ContractEntry> {
        self.lookup.contract(args.text("contract")?)
    }

    /// Replaces the variables of the environment in `text`, or reports the first unknown one at
    /// `span`.
    pub(crate) fn interpolate(&self, text: &str, span: &DiagnosticSpan) -> Option<String> {
        let environment = self.lookup.environment();
        match interpolate(text, &environment.vars, self.has_interval.get()) {
            Ok(text) => Some(text),
            Err(UndefinedVariable(unknown)) => {
                let known: Vec<String> = environment.vars.keys().cloned().collect();
                self.emit(names::unknown_variable(
                    span.clone(),
                    &unknown,
                    &environment.name,
                    &known,
                ));
                None
            }
        }
    }

    /// The variables of the environment that the SQL of a scenario reads, and the functions of
    /// plugins that it calls.
    pub(crate) fn variables(&self, scenario: &ScenarioDef) -> SqlBindings {
        let vars = &self.lookup.environment().vars;
        let reads = |sql: &SpannedSql, name: &str| {
            let mut parts = sql
                .text
                .split('$')
                .skip(1)
                .filter_map(|rest| rest.strip_prefix(name));
            parts.any(|rest| !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_'))
        };
        let used = vars
            .iter()
            .filter(|(name, _)| scenario.sql().any(|sql| reads(sql, name)));
        let used = used.map(|(name, variable)| (name.clone(), variable.binding()));
        let bounds = test_interval(scenario)
            .into_iter()
            .flat_map(|interval| interval.bindings(scenario.zone()));
        let used = used
            .filter(|(name, _)| scenario.interval.is_none() || !BOUNDS.contains(&name.as_str()));
        bounds
            .chain(used)
            .chain(self.functions(scenario.sql()))
            .collect()
    }

    /// The plugin functions and steps that these SQL fragments call.
    pub(crate) fn functions<'s>(&self, texts: impl Iterator<Item = &'s SpannedSql>) -> SqlBindings {
        plugin::called_in(
            &self.lookup.environment().plugins,
            texts.map(|sql| sql.text.as_str()),
        )
    }

    /// Types an expression and reports its errors.
    pub(crate) fn expr(
        &self,
        sql: &SpannedSql,
        input: &Schema,
        bindings: &SqlBindings,
    ) -> Option<TypedExpr> {
        let typed = self
            .engine
            .expr(&sql.text, input, bindings)
            .inspect_err(|errors| self.sql_errors(sql, errors, &|_| false))
            .ok()?;
        self.impossible_comparisons(sql, &typed.impossible_comparisons);
        self.integer_divisions(sql, &typed.integer_divisions);
        super::interval::check_zones(self, sql, input.columns.iter(), bindings);
        Some(typed)
    }

    /// Types a condition and reports its errors. `what` names the condition if it is not boolean,
    /// such as ``a `@then` ``.
    pub(crate) fn condition(
        &self,
        sql: &SpannedSql,
        input: &Schema,
        bindings: &SqlBindings,
        what: &str,
    ) -> Option<TypedExpr> {
        let typed = self.expr(sql, input, bindings)?;
        match typed.ty {
            DataType::Boolean | DataType::Null | DataType::Unknown => Some(typed),
            ref other => {
                self.emit(types::not_boolean(self.span(sql.range), what, other));
                None
            }
        }
    }

    /// Types a `select` and reports its errors. `is_later_step` returns whether a later step has
    /// the given name.
    pub(crate) fn query(
        &self,
        sql: &SpannedSql,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
        is_later_step: &dyn Fn(&str) -> bool,
    ) -> Option<TypedQuery> {
        let typed = if self.has_verified_queries {
            self.engine.verified_query(&sql.text, views, bindings)
        } else {
            self.engine.query(&sql.text, views, bindings)
        };
        let typed = typed
            .inspect_err(|errors| self.sql_errors(sql, errors, is_later_step))
            .ok()?;
        self.impossible_comparisons(sql, &typed.impossible_comparisons);
        self.integer_divisions(sql, &typed.integer_divisions);
        for column in &typed.renamed_columns {
            let span = self.span(range_in_file(sql, column.range.as_ref()));
            self.emit(types::renamed_column(
                span,
                &column.written_name,
                &column.name,
            ));
        }
        super::interval::check_zones(
            self,
            sql,
            views.iter().flat_map(|(_, view)| view.columns.iter()),
            bindings,
        );
        Some(typed)
    }

    /// Warns about comparisons that are never true, such as of an enum with a value that it does
    /// not have.
    fn impossible_comparisons(&self, sql: &SpannedSql, found: &[ImpossibleComparison]) {
        for comparison in found {
            let span = self.span(range_in_file(sql, comparison.range.as_ref()));
            self.emit(types::impossible_comparison(
                span,
                &comparison.column,
                &comparison.text,
                &comparison.values,
            ));
        }
    }

    fn integer_divisions(&self, sql: &SpannedSql, found: &[IntegerDivision]) {
        for division in found {
            let span = self.span(range_in_file(sql, division.range.as_ref()));
            self.emit(types::integer_division(span, &division.sql));
        }
    }

    pub(crate) fn sql_errors(
        &self,
        sql: &SpannedSql,
        errors: &[SqlError],
        is_later_step: &dyn Fn(&str) -> bool,
    ) {
        for mut error in errors.iter().cloned() {
            // The engine only knows the plugin functions that are spelled correctly.
            if let SqlErrorKind::UnknownFunction { known, .. } = &mut error.kind {
                known.extend(
                    self.lookup
                        .environment()
                        .plugins
                        .iter()
                        .flat_map(|plugin| &plugin.functions)
                        .map(|function| function.name.clone()),
                );
            }
            self.emit(sql_error(
                self.span(range_in_file(sql, error.range.as_ref())),
                &error,
                is_later_step,
            ));
        }
    }
}

/// Maps a range in the SQL to the file. Without a range, returns that of the whole SQL.
fn range_in_file(sql: &SpannedSql, range: Option<&Range<usize>>) -> TextRange {
    let length = u32::from(sql.range.len());
    let part = range.and_then(|range| {
        let start = u32::try_from(range.start).ok()?.min(length);
        let end = u32::try_from(range.end).ok()?.min(length);
        (start <= end).then(|| {
            TextRange::new(
                sql.range.start() + TextSize::new(start),
                sql.range.start() + TextSize::new(end),
            )
        })
    });
    part.unwrap_or(sql.range)
}

pub(crate) fn sql_error(
    span: DiagnosticSpan,
    error: &SqlError,
    is_later_step: &dyn Fn(&str) -> bool,
) -> Diagnostic {
    let help = error.help.as_deref();
    match &error.kind {
        SqlErrorKind::Syntax => types::sql_syntax(span, &error.message, help),
        SqlErrorKind::UnknownColumn { name, known } => names::unknown_column(span, name, "", known),
        SqlErrorKind::AmbiguousColumn { name } => names::ambiguous_column(span, name),
        SqlErrorKind::UnknownTable { name, known } => {
            names::unknown_view(span, name, known, is_later_step(name))
        }
        SqlErrorKind::UnknownFunction { name, known } => names::unknown_function(span, name, known),
        SqlErrorKind::UnknownParameter { name } => names::unknown_sql_parameter(span, name),
        SqlErrorKind::Type => types::type_mismatch(span, &error.message, help),
        SqlErrorKind::Value { text, ty } => types::unreadable_literal(span, text, ty),
        SqlErrorKind::DoubleQuotedString { text } => names::double_quoted_string(span, text),
        SqlErrorKind::NotAllowed => types::sql_not_allowed(span, &error.message, help),
        SqlErrorKind::Other => types::sql_other(span, &error.message, help),
    }
}
