//! The mutants of the arguments with which a scenario uses a reusable step, and of the defaults
//! that it relies on.

use super::clause::schemas;
use super::edit::{PipelineEdit, views};
use super::facts::{RowFacts, SqlTyper};
use super::literals::{name_similarity, next_number, other_day};
use super::sites::SiteFinder;
use runi_lang::ast::{ParamType, StepAction, StepDef, StepUse};
use runi_lang::check::parse_literal;
use runi_model::ir::{NodeKind, RowAction, RowsNode};
use runi_model::schema::Schema;
use runi_model::sql::{SqlBinding, SqlBindings};
use runi_model::types::DataType;
use std::ops::Range;

impl SiteFinder<'_> {
    /// Adds the argument mutants of one step use. `path` is the file of the definition, and `facts`
    /// describes the preceding nodes.
    pub(super) fn arguments(
        &mut self,
        at: usize,
        step: &StepUse,
        path: &str,
        definition: &StepDef,
        facts: &[RowFacts],
    ) -> Option<()> {
        let pipeline = self.pipeline;
        let node = pipeline.nodes.get(at)?;
        let (bindings, input) = match &node.kind {
            NodeKind::Source(_) => return None,
            NodeKind::Rows(rows) => (&rows.bindings, Some(rows.input)),
            NodeKind::Query(query) => (
                &query.bindings,
                query
                    .views
                    .iter()
                    .find(|(name, _)| name == "input")
                    .map(|(_, id)| *id),
            ),
        };

        let input = input
            .and_then(|id| facts.get(id.index()))
            .map(|facts| facts.schema.clone())
            .unwrap_or_default();

        for param in definition
            .params
            .iter()
            .filter(|param| !matches!(param.ty.value, ParamType::Table(_)))
        {
            let name = &param.name.value;
            let Some((text, other)) = bindings
                .iter()
                .find(|(own, _)| own == name)
                .and_then(|(_, old)| mutated_argument(old, &input))
            else {
                continue;
            };

            let bytes: Range<usize> = if let Some(argument) = step.args.named(name) {
                self.enter(
                    &pipeline.origin.path,
                    &format!("{}/{}", pipeline.slug, node.name),
                );
                argument.range.into()
            } else if let Some(default) = &param.default {
                self.enter_step(path, definition);
                default.range.into()
            } else {
                continue;
            };

            let is_word = text
                .chars()
                .all(|c| c.is_alphanumeric() || "_-.".contains(c));
            let quote = self
                .text
                .get(bytes.clone())
                .and_then(|old| old.chars().next())
                .filter(|c| matches!(c, '"' | '\''));
            let replacement = quote
                .or((!is_word).then_some('"'))
                .map_or_else(|| text.clone(), |quote| format!("{quote}{text}{quote}"));

            let kind = with_argument(&node.kind, definition, name, &other);
            let is_no_op = self
                .has_same_rows(&node.kind, &kind, facts)
                .unwrap_or(false);
            self.add_replacement(
                "argument",
                bytes,
                &replacement,
                PipelineEdit::Node(at, Box::new(kind)),
                is_no_op,
            );
        }
        Some(())
    }

    /// Whether two uses of a step are provably equivalent.
    fn has_same_rows(&self, old: &NodeKind, new: &NodeKind, facts: &[RowFacts]) -> Option<bool> {
        let engine = self.engine;
        match (old, new) {
            (NodeKind::Rows(old), NodeKind::Rows(new)) => {
                let canonical_forms = |rows: &RowsNode| {
                    canonical_forms(
                        SqlTyper {
                            engine,
                            bindings: &rows.bindings,
                        },
                        rows,
                        facts.get(rows.input.index())?,
                    )
                };
                Some(canonical_forms(old)? == canonical_forms(new)?)
            }
            (NodeKind::Query(old), NodeKind::Query(new)) => {
                let views = schemas(&views(old, |at| facts.get(at).cloned())?);
                let form =
                    |bindings: &SqlBindings| engine.canonical_rows(&old.sql, &views, bindings);
                Some(old.then.is_empty() && form(&old.bindings)? == form(&new.bindings)?)
            }
            _ => None,
        }
    }
}

/// The canonical forms of a step's clauses. A condition that all rows satisfy has an empty form.
fn canonical_forms(typer: SqlTyper<'_>, rows: &RowsNode, input: &RowFacts) -> Option<Vec<String>> {
    let form = |facts: &RowFacts, sql: &str, is_no_op: bool| {
        if is_no_op {
            Some(String::new())
        } else {
            Some(facts.form(typer, sql)?.form)
        }
    };

    let within = input.within(typer, rows)?;
    let mut forms = Vec::new();
    forms.extend(
        rows.when
            .iter()
            .map(|guard| form(input, &guard.sql, input.always(typer, &guard.sql))),
    );

    for (action, facts) in rows.actions.iter().zip(&within) {
        match action {
            RowAction::Assign(all) => forms.extend(
                all.iter()
                    .flat_map(|(target, sql)| [Some(target.clone()), form(facts, sql, false)]),
            ),
            RowAction::KeepWhere(sql) => forms.push(form(facts, sql, facts.always(typer, sql))),
            RowAction::DropWhere(sql) => forms.push(form(
                facts,
                sql,
                facts.never_false(typer, &format!("not ({sql}\n)")),
            )),
            RowAction::Rename(_) | RowAction::DropColumns(_) | RowAction::KeepColumns(_) => {}
        }
    }

    let output = within.last()?;
    forms.extend(rows.then.iter().map(|promise| {
        form(
            output,
            &promise.sql,
            output.never_false(typer, &promise.sql),
        )
    }));
    forms.into_iter().collect()
}

/// The replacement for an argument, with its source text: the next value of its type, or the most
/// similar column of the same type.
fn mutated_argument(old: &SqlBinding, input: &Schema) -> Option<(String, SqlBinding)> {
    match old {
        SqlBinding::Value { ty, text } => {
            let text = text.as_deref()?;
            let other = match ty {
                DataType::Boolean => (text != "true").to_string(),
                DataType::Enum(values) => values.iter().find(|value| *value != text)?.clone(),
                DataType::String => format!("{text}_mutated"),
                _ if ty.is_numeric() => text.strip_prefix('-').map_or_else(
                    || next_number(text),
                    |rest| Some(format!("-{}", next_number(rest)?)),
                )?,
                _ => other_day(text)?,
            };

            let text = Some(parse_literal(&other, ty).ok()?);
            Some((
                other,
                SqlBinding::Value {
                    ty: ty.clone(),
                    text,
                },
            ))
        }
        SqlBinding::Column(name) => {
            let ty = &input.get(name)?.ty;
            let others = input
                .columns
                .iter()
                .filter(|column| column.name != *name && column.ty == *ty);
            let other = &others
                .max_by_key(|column| name_similarity(name, &column.name))?
                .name;
            Some((other.clone(), SqlBinding::Column(other.clone())))
        }
        SqlBinding::Table(_) | SqlBinding::Function(_) => None,
    }
}

fn with_argument(
    kind: &NodeKind,
    definition: &StepDef,
    name: &str,
    value: &SqlBinding,
) -> NodeKind {
    let mut kind = kind.clone();
    let bind = |bindings: &mut SqlBindings| {
        bindings
            .iter_mut()
            .filter(|(own, _)| own == name)
            .for_each(|(_, old)| old.clone_from(value))
    };

    match &mut kind {
        NodeKind::Source(_) => {}
        NodeKind::Query(query) => bind(&mut query.bindings),
        NodeKind::Rows(rows) => {
            bind(&mut rows.bindings);
            // The compiler has already substituted the assignment targets.
            for (block, action) in definition.body.actions.iter().zip(&mut rows.actions) {
                let (
                    StepAction::Assign(written),
                    RowAction::Assign(compiled),
                    SqlBinding::Column(column),
                ) = (&block.action, action, value)
                else {
                    continue;
                };
                let targets = written
                    .iter()
                    .zip(compiled)
                    .filter(|((target, _), _)| target.value.strip_prefix('$') == Some(name));
                targets.for_each(|(_, (target, _))| target.clone_from(column));
            }
        }
    }

    kind
}
