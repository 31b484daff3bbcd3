//! Facts that hold for all rows at one point of a pipeline. The analysis is conservative: uncertain
//! facts are dropped.

use super::tokens::TokenizedSql;
use runi_lang::check::is_never_null;
use runi_model::contract::{Contract, Field, ForeignKey, OnFail, ValueRange};
use runi_model::ir::{RowAction, RowsNode};
use runi_model::schema::{Column, Schema};
use runi_model::sql::{CanonicalSql, Conjunct, SqlBindings, SqlEngine, TypedExpr, quote_name};
use runi_model::types::DataType;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The SQL engine with the parameter bindings of the current clause.
#[derive(Clone, Copy)]
pub(super) struct SqlTyper<'a> {
    pub(super) engine: &'a dyn SqlEngine,
    pub(super) bindings: &'a SqlBindings,
}

/// A condition that is never false.
#[derive(Debug, Clone)]
pub(super) struct KnownCondition {
    /// The text, the columns that it reads, and its parameters.
    written: Arc<(String, Schema, SqlBindings)>,
    /// The current names of those columns.
    current_names: BTreeMap<String, String>,
    conjuncts: Vec<Conjunct>,
}

/// Whether equal values of a type are indistinguishable.
pub(super) fn is_exact(ty: &DataType) -> bool {
    ty.is_integer()
        || ty.is_textual()
        || matches!(
            ty,
            DataType::Decimal { .. }
                | DataType::Date
                | DataType::Timestamp { .. }
                | DataType::Boolean
        )
}

#[derive(Debug, Clone, Default)]
pub(super) struct RowFacts {
    pub(super) schema: Schema,
    pub(super) holds: Vec<KnownCondition>,
    /// Columns with a finite set of possible strings.
    pub(super) texts: Vec<(String, Vec<String>)>,
    /// Columns with a `row_number`, each with the columns of its partition.
    pub(super) numbers: Vec<(String, Vec<String>)>,
    /// Sets of columns that have no nulls and no duplicates.
    pub(super) keys: Vec<Vec<String>>,
    /// Fields of upstream contracts whose rules the values satisfy.
    pub(super) fields: Vec<Field>,
    pub(super) references: Vec<ForeignKey>,
    /// The source's contract, if these are all of its valid rows. Foreign keys to that contract
    /// always have a match in them.
    pub(super) source_of: Option<String>,
}

impl RowFacts {
    pub(super) fn new(schema: Schema) -> Self {
        Self {
            schema,
            ..Self::default()
        }
    }

    pub(super) fn typed(&self, typer: SqlTyper<'_>, sql: &str) -> Option<TypedExpr> {
        typer.engine.expr(sql, &self.schema, typer.bindings).ok()
    }

    pub(super) fn form(&self, typer: SqlTyper<'_>, sql: &str) -> Option<CanonicalSql> {
        typer
            .engine
            .canonical_expr(sql, &self.schema, typer.bindings)
    }

    pub(super) fn is_condition(&self, typer: SqlTyper<'_>, sql: &str) -> bool {
        self.typed(typer, sql)
            .is_some_and(|typed| matches!(typed.ty, DataType::Boolean | DataType::Null))
    }

    pub(super) fn never_null(&self, typer: SqlTyper<'_>, sql: &str) -> bool {
        self.typed(typer, sql).is_some_and(|typed| !typed.nullable)
    }

    pub(super) fn can_fail(&self, typer: SqlTyper<'_>, sql: &str) -> bool {
        self.typed(typer, sql)
            .is_some_and(|typed| typed.fallible.is_some())
    }

    pub(super) fn never_false(&self, typer: SqlTyper<'_>, sql: &str) -> bool {
        let tokens = TokenizedSql::new(sql);
        let alternatives = tokens.split(&(0..tokens.len()), &["or"]);
        if alternatives.len() > 1
            && alternatives
                .iter()
                .any(|part| self.never_false(typer, tokens.text(part)))
        {
            return true;
        }

        let (Some(typed), Some(wanted)) = (self.typed(typer, sql), self.form(typer, sql)) else {
            return false;
        };
        let conjuncts = self
            .holds
            .iter()
            .flat_map(|known| known.conjuncts.clone())
            .collect();
        let mut known = CanonicalSql {
            form: String::new(),
            unordered: String::new(),
            conjuncts,
        };

        let is_known = |sql: &str| {
            self.form(typer, sql)
                .is_some_and(|form| known.implies(&form))
        };
        let present = typed
            .reads
            .iter()
            .filter(|(name, _)| self.is_required(name));
        let mut evident: Vec<String> = present
            .map(|(name, _)| format!("{} is not null", quote_name(name)))
            .collect();
        evident.extend(
            typed
                .reads
                .iter()
                .flat_map(|(name, _)| self.string_conditions(name, sql, is_known)),
        );
        evident.push("true".to_owned());
        known.conjuncts.extend(
            evident
                .iter()
                .filter_map(|sql| self.form(typer, sql))
                .flat_map(|form| form.conjuncts),
        );

        let sides = tokens.split(&(0..tokens.len()), &["="]);
        known.implies(&wanted)
            || matches!(
                sides.as_slice(),
                [one, other]
                    if tokens.column(one).is_some() && tokens.text(one) == tokens.text(other)
            )
    }

    /// Whether two values are never equal. A range proves `<` or `>`, and not `<>`.
    pub(super) fn differ(&self, typer: SqlTyper<'_>, one: &str, other: &str) -> bool {
        ["<>", ">", "<"]
            .iter()
            .any(|sign| self.never_false(typer, &format!("({one}\n) {sign} ({other}\n)")))
    }

    pub(super) fn always(&self, typer: SqlTyper<'_>, sql: &str) -> bool {
        self.never_null(typer, sql) && self.never_false(typer, sql)
    }

    /// Whether a column exists, and has no nulls.
    pub(super) fn is_required(&self, name: &str) -> bool {
        self.schema.get(name).is_some_and(|column| !column.nullable)
    }

    pub(super) fn has_key(&self, columns: &[impl AsRef<str>]) -> bool {
        self.keys.iter().any(|key| {
            key.iter()
                .all(|part| columns.iter().any(|column| column.as_ref() == part))
        })
    }

    /// The facts of the rows for which a condition is true.
    pub(super) fn assuming(self, typer: SqlTyper<'_>, sql: &str) -> Self {
        self.with_conditions(typer, sql, true)
    }

    /// The facts of the rows for which a condition is not false.
    pub(super) fn assuming_not_false(self, typer: SqlTyper<'_>, sql: &str) -> Self {
        self.with_conditions(typer, sql, false)
    }

    /// Records each conjunct as a separate fact, so that it survives changes to the other
    /// conjuncts' columns.
    fn with_conditions(mut self, typer: SqlTyper<'_>, sql: &str, is_true: bool) -> Self {
        let tokens = TokenizedSql::new(sql);
        for part in tokens.conjuncts(&(0..tokens.len())) {
            let sql = tokens.text(&part);
            let (Some(typed), Some(form)) = (self.typed(typer, sql), self.form(typer, sql)) else {
                continue;
            };
            // An aggregate returns a row even if a constant condition is false.
            if typed.reads.is_empty() {
                continue;
            }

            let columns: Vec<Column> = typed
                .reads
                .iter()
                .filter_map(|(name, _)| self.schema.get(name).cloned())
                .collect();
            let current_names = typed
                .reads
                .iter()
                .map(|(name, _)| (name.clone(), name.clone()))
                .collect();
            let written = Arc::new((sql.to_owned(), Schema { columns }, typer.bindings.clone()));
            self.holds.push(KnownCondition {
                written,
                current_names,
                conjuncts: form.conjuncts,
            });

            self =
                self.with_values_in(|name| typed.rejects_null.iter().any(|column| column == name));
            if is_true {
                self = self.with_values_in(|name| {
                    typed.proves_not_null.iter().any(|column| column == name)
                });
                let is_first = |number: &str| {
                    part.len() == 3
                        && tokens.name(part.start) == Some(number)
                        && tokens.is_one(part.start + 1)
                };
                let has_values = |key: &[String]| key.iter().all(|name| self.is_required(name));
                let keys: Vec<_> = self
                    .numbers
                    .iter()
                    .filter(|(number, key)| is_first(number) && has_values(key))
                    .map(|(_, key)| key.clone())
                    .collect();
                self.keys.extend(keys);
            }
        }

        self
    }

    /// The facts about the columns in `pairs`, under their new names. The result has no schema.
    pub(super) fn renamed(&self, typer: SqlTyper<'_>, pairs: &[(String, String)]) -> Self {
        let new = |old: &String| {
            pairs
                .iter()
                .find(|(own, _)| own == old)
                .map(|(_, new)| new.clone())
        };
        let all = |names: &Vec<String>| names.iter().map(new).collect::<Option<Vec<_>>>();

        let known = |known: &KnownCondition| {
            let current_names: BTreeMap<_, _> = known
                .current_names
                .iter()
                .map(|(written, old)| Some((written.clone(), new(old)?)))
                .collect::<Option<_>>()?;
            if current_names == known.current_names {
                return Some(known.clone());
            }
            let (sql, schema, bindings) = &*known.written;
            let conjuncts = typer
                .engine
                .canonical_expr_as(sql, schema, &current_names, bindings)?
                .conjuncts;
            Some(KnownCondition {
                written: Arc::clone(&known.written),
                current_names,
                conjuncts,
            })
        };

        Self {
            holds: self.holds.iter().filter_map(known).collect(),
            texts: self
                .texts
                .iter()
                .filter_map(|(name, texts)| Some((new(name)?, texts.clone())))
                .collect(),
            keys: self.keys.iter().filter_map(all).collect(),
            fields: self
                .fields
                .iter()
                .filter_map(|field| {
                    Some(Field {
                        name: new(&field.name)?,
                        ..field.clone()
                    })
                })
                .collect(),
            references: self
                .references
                .iter()
                .filter_map(|old| {
                    Some(ForeignKey {
                        column: new(&old.column)?,
                        ..old.clone()
                    })
                })
                .collect(),
            ..Self::default()
        }
    }

    pub(super) fn with_values_in(mut self, has_value: impl Fn(&str) -> bool) -> Self {
        self.schema
            .columns
            .iter_mut()
            .filter(|column| has_value(&column.name))
            .for_each(|column| column.nullable = false);
        self
    }

    /// The facts about the rows that satisfy a contract.
    pub(super) fn satisfying(mut self, typer: SqlTyper<'_>, contract: &Contract) -> Self {
        let is_enforced =
            |on_fail: Option<OnFail>| on_fail.unwrap_or(contract.on_fail) != OnFail::Warn;
        self = self.with_values_in(|name| is_never_null(contract, name));

        for field in &contract.fields {
            let mut field = field.clone();
            let rules = &mut field.rules;
            rules.range.take_if(|range| !is_enforced(range.on_fail));
            rules.length.take_if(|range| !is_enforced(range.on_fail));
            rules.matches.take_if(|(_, on_fail)| !is_enforced(*on_fail));
            rules.format.take_if(|(_, on_fail)| !is_enforced(*on_fail));
            if let Some(range) = &field.rules.range {
                self = self.assuming_not_false(typer, &range_sql(&field, range));
            }
            if let DataType::Enum(values) = &field.ty
                && is_enforced(field.rules.enumeration)
            {
                self.texts.push((field.name.clone(), values.clone()));
            }
            self.fields.push(field);
        }

        for rule in contract
            .rules
            .iter()
            .filter(|rule| is_enforced(rule.on_fail))
        {
            self = self.assuming_not_false(typer, &rule.sql);
        }

        self.references.extend(
            contract
                .references
                .iter()
                .filter(|reference| is_enforced(reference.on_fail))
                .cloned(),
        );
        for key in contract.keys.iter().chain(
            contract
                .fields
                .iter()
                .filter_map(|field| field.rules.unique.as_ref()),
        ) {
            if is_enforced(key.on_fail) && key.columns.iter().all(|name| self.is_required(name)) {
                self.keys.push(key.columns.clone());
            }
        }

        self
    }

    /// Facts that contain only the column types.
    pub(super) fn of_types(schema: &Schema) -> Self {
        Self::new(Schema {
            columns: schema
                .columns
                .iter()
                .map(|column| Column {
                    nullable: true,
                    ..column.clone()
                })
                .collect(),
        })
    }

    /// Keeps only the facts about the columns for which `stays` is true.
    pub(super) fn only(mut self, stays: impl Fn(&str) -> bool) -> Self {
        self.holds
            .retain(|known| known.current_names.values().all(|name| stays(name)));
        self.texts.retain(|(name, _)| stays(name));
        self.numbers
            .retain(|(number, key)| stays(number) && key.iter().all(|name| stays(name)));
        self.keys.retain(|key| key.iter().all(|name| stays(name)));
        self.references.retain(|reference| stays(&reference.column));
        self.fields.retain(|field| stays(&field.name));
        self
    }

    /// Adds the facts about the values of other columns.
    pub(super) fn extend(&mut self, other: Self) {
        self.holds.extend(other.holds);
        self.texts.extend(other.texts);
        self.fields.extend(other.fields);
        self.references.extend(other.references);
    }

    /// The facts about the matched rows after an action. `None` if it has a type error.
    pub(super) fn after(&self, typer: SqlTyper<'_>, action: &RowAction) -> Option<Self> {
        let mut next = self.clone().only(|name| !changes(action, name));
        let columns = &mut next.schema.columns;
        let all_exist = |names: &[String]| names.iter().all(|name| self.schema.get(name).is_some());

        match action {
            RowAction::Assign(assignments) => {
                for (name, sql) in assignments {
                    let typed = self.typed(typer, sql)?;
                    let column = Column {
                        name: name.clone(),
                        ty: typed.ty,
                        nullable: typed.nullable,
                    };
                    match columns.iter_mut().find(|old| old.name == *name) {
                        Some(old) if column.ty == DataType::Null => old.nullable = true,
                        Some(old) => *old = column,
                        None => columns.push(column),
                    }
                }
                for (name, sql) in assignments {
                    next = next.with_computed(typer, name, self, sql);
                    let typed = self.typed(typer, sql)?;
                    let quoted = quote_name(name);
                    let is_trimmed = sql.starts_with("trim(") && TokenizedSql::new(sql).len() == 4;
                    // The expression would give the same value again.
                    if is_trimmed || typed.reads.iter().all(|(read, _)| !changes(action, read)) {
                        let same = if is_trimmed {
                            format!("{quoted} = trim({quoted})")
                        } else {
                            format!("{quoted} = ({sql}\n)")
                        };
                        next = next.assuming_not_false(typer, &same);
                    }
                }
            }
            RowAction::Rename(pairs) => {
                for (old, new) in pairs {
                    let at = self.schema.names().position(|name| name == old)?;
                    columns.get_mut(at)?.name.clone_from(new);
                }
                let pairs: Vec<_> = self
                    .schema
                    .names()
                    .zip(next.schema.names())
                    .map(|(old, new)| (old.to_owned(), new.to_owned()))
                    .collect();
                return Some(Self {
                    schema: next.schema,
                    ..self.renamed(typer, &pairs)
                });
            }
            RowAction::DropColumns(names) if all_exist(names) => {
                columns.retain(|column| !names.contains(&column.name))
            }
            RowAction::KeepColumns(names) => {
                *columns = names
                    .iter()
                    .map(|name| self.schema.get(name).cloned())
                    .collect::<Option<_>>()?
            }
            RowAction::KeepWhere(sql) if self.is_condition(typer, sql) => {
                return Some(next.assuming(typer, sql));
            }
            RowAction::DropWhere(sql) if self.is_condition(typer, sql) => {
                return Some(next.assuming_not_false(typer, &format!("not ({sql}\n)")));
            }
            _ => return None,
        }

        Some(next)
    }

    /// The facts about a step's matched rows before each action, and after the last one. `None` if
    /// it has a type error.
    pub(super) fn within(&self, typer: SqlTyper<'_>, rows: &RowsNode) -> Option<Vec<Self>> {
        if !rows
            .when
            .iter()
            .all(|guard| self.is_condition(typer, &guard.sql))
        {
            return None;
        }
        let mut all = vec![rows.when.iter().fold(self.clone(), |facts, guard| {
            facts.assuming(typer, &guard.sql)
        })];
        for action in &rows.actions {
            all.push(all.last()?.after(typer, action)?);
        }
        Some(all)
    }

    /// The facts of all rows after a step, before its contract. `None` if it has a type error.
    pub(super) fn through(&self, typer: SqlTyper<'_>, rows: &RowsNode) -> Option<Self> {
        let mut chosen = self.within(typer, rows)?.pop()?;
        if !rows
            .then
            .iter()
            .all(|promise| chosen.is_condition(typer, &promise.sql))
        {
            return None;
        }

        if rows.when.is_empty() && rows.on_fail != OnFail::Warn {
            return Some(rows.then.iter().fold(chosen, |facts, promise| {
                facts.assuming_not_false(typer, &promise.sql)
            }));
        }

        // Some rows pass through unchanged.
        for column in &mut chosen.schema.columns {
            column.nullable |= self.schema.get(&column.name).is_none_or(|old| old.nullable);
        }
        Some(
            Self {
                schema: chosen.schema,
                ..self.clone()
            }
            .only(|name| !rows.actions.iter().any(|action| changes(action, name))),
        )
    }
}

/// Whether an action modifies or removes a column.
fn changes(action: &RowAction, name: &str) -> bool {
    match action {
        RowAction::Assign(assignments) => assignments.iter().any(|(target, _)| target == name),
        RowAction::Rename(pairs) => pairs.iter().any(|(old, new)| old == name || new == name),
        RowAction::DropColumns(names) => names.iter().any(|dropped| dropped == name),
        RowAction::KeepColumns(names) => !names.iter().any(|kept| kept == name),
        RowAction::DropWhere(_) | RowAction::KeepWhere(_) => false,
    }
}

/// A `@range` as a condition.
pub(super) fn range_sql(field: &Field, range: &ValueRange) -> String {
    let name = quote_name(&field.name);
    let equal = if range.exclusive { "" } else { "=" };
    let limits = [(">", &range.min), ("<", &range.max)]
        .into_iter()
        .filter_map(|(sign, limit)| {
            let limit = limit.as_ref()?;
            let limit = if field.ty.is_numeric() {
                limit.clone()
            } else {
                format!("'{}'", limit.trim_matches(['\'', '"']))
            };
            Some(format!("{name} {sign}{equal} {limit}"))
        });
    limits.collect::<Vec<_>>().join(" and ")
}
