//! Imports `create table` statements.
//!
//! Each table becomes a contract. As in database dumps, keys and comments can follow later, in
//! `alter table`, `create unique index` and `comment on`. Migrations that change columns are
//! applied first. All other statements are reported as losses, even if they cannot be parsed.

mod check;
mod keys;
mod maps;
mod migrations;
mod statements;
mod tables;
mod tokens;
mod types;

use crate::error::ImportError;
use crate::import::{ImportInput, MAX_FIELDS, check_schema_size, select_contracts};
use crate::loss::{ConversionLoss, ImportedContracts};
use crate::names::{UniqueNames, contract_name};
use crate::sql::DdlDialect;
use crate::text;
use runi_model::contract::Contract;
use runi_model::ir::TableName;
use sqlparser::ast::{
    AlterTableOperation, CommentObject, ForeignKeyConstraint, Ident, ObjectName, ObjectNamePart,
    Statement, UserDefinedTypeRepresentation,
};
use std::collections::{BTreeMap, HashMap};

const FORMAT: &str = "SQL";

pub(super) fn import(input: &ImportInput<'_>) -> Result<ImportedContracts, ImportError> {
    let text = super::text(FORMAT, input.bytes)?;
    let dialect = match input.options.dialect.as_deref() {
        Some(name) => DdlDialect::parse(Some(name))
            .map_err(|error| ImportError::unreadable(FORMAT, error.to_string(), None))?,
        None => DdlDialect::detect_from_dump(&text),
    };
    select_contracts(
        FORMAT,
        import_text(&text, dialect, input.options.tables.clone())?,
        input.options,
    )
}

/// Imports all tables of a text. `given` has the names of the contracts for some of them.
///
/// # Errors
/// There is no table that can be parsed, or a limit is exceeded.
pub(crate) fn import_text(
    text: &str,
    dialect: DdlDialect,
    given: BTreeMap<TableName, String>,
) -> Result<ImportedContracts, ImportError> {
    check_schema_size(FORMAT, text.len())?;
    let mut reader = SqlReader {
        types: types::SqlTypeMapper {
            dialect,
            enums: HashMap::new(),
        },
        contracts: Vec::new(),
        tables: Vec::new(),
        losses: Vec::new(),
        given,
        names: UniqueNames::default(),
        references: Vec::new(),
    };
    let (statements, unreadable_table) = statements::statements(text, dialect, &mut reader.losses)?;
    let mut statements = migrations::apply(statements)?;

    // A dump can define a type after the table that uses it.
    for statement in &statements {
        if let Statement::CreateTable(table) = statement
            && table.columns.len() > MAX_FIELDS
        {
            return Err(ImportError::too_large(
                FORMAT,
                format!("`{}` has more than 20,000 columns", table.name),
            ));
        }
        if let Statement::CreateType {
            name,
            representation: Some(UserDefinedTypeRepresentation::Enum { labels }),
        } = statement
        {
            let values = labels.iter().map(|label| label.value.clone()).collect();
            reader
                .types
                .enums
                .insert(last_part(name).to_lowercase(), values);
        }
    }

    // Tables come first, so that other statements can refer to them.
    statements.sort_by_key(|statement| !matches!(statement, Statement::CreateTable(_)));
    for statement in statements {
        reader.statement(statement);
    }
    for (name, key, columns) in std::mem::take(&mut reader.references) {
        if let Some(at) = reader
            .contracts
            .iter()
            .position(|contract| contract.name == name)
        {
            reader.with_contract(at, |reader, contract| {
                reader.reference(contract, &key, &columns, &name)
            });
        }
    }

    if reader.contracts.is_empty() {
        return Err(unreadable_table.unwrap_or_else(|| {
            ImportError::nothing(FORMAT, "the source has no `create table` statement")
        }));
    }
    Ok(ImportedContracts {
        contracts: reader.contracts,
        losses: reader.losses,
        ..ImportedContracts::default()
    })
}

/// The last part of a name: `public.orders` is `orders`.
fn last_part(name: &ObjectName) -> String {
    name.0.last().map_or_else(String::new, part_name)
}

/// All parts of a name, in lower case.
fn lower_parts(name: &ObjectName) -> Vec<String> {
    name.0
        .iter()
        .map(|part| part_name(part).to_lowercase())
        .collect()
}

fn part_name(part: &ObjectNamePart) -> String {
    match part {
        ObjectNamePart::Identifier(ident) => ident.value.clone(),
        other => other.to_string(),
    }
}

/// The name of a field, as the contract writes it. An exact match takes precedence over one in
/// another case.
fn find_column(contract: &Contract, column: &str) -> Option<String> {
    let exact = contract.fields.iter().find(|field| field.name == column);
    exact
        .or_else(|| {
            contract
                .fields
                .iter()
                .find(|field| field.name.eq_ignore_ascii_case(column))
        })
        .map(|field| field.name.clone())
}

struct SqlReader {
    types: types::SqlTypeMapper,
    contracts: Vec<Contract>,
    /// The names of tables, in lower case and with their schemas, and the indexes of their
    /// contracts.
    tables: Vec<(Vec<String>, usize)>,
    losses: Vec<ConversionLoss>,
    given: BTreeMap<TableName, String>,
    names: UniqueNames,
    /// References as contract, constraint and columns. They are resolved once all keys are known.
    references: Vec<(String, ForeignKeyConstraint, Vec<Ident>)>,
}

impl SqlReader {
    fn add_loss(&mut self, at: &str, message: impl Into<String>) {
        self.losses.push(ConversionLoss::new(at, message));
    }

    /// The name for the contract of a table, which need not be in the source.
    fn contract_name(&self, table: &ObjectName) -> String {
        let schema = table
            .0
            .iter()
            .nth_back(1)
            .map_or_else(|| "public".to_owned(), part_name);
        let name = last_part(table);
        let table = TableName { schema, name };
        self.given
            .get(&table)
            .cloned()
            .unwrap_or_else(|| contract_name(&table.name))
    }

    fn statement(&mut self, statement: Statement) {
        match statement {
            Statement::CreateTable(table) => self.table(table),
            Statement::AlterTable(alter) => {
                let name = last_part(&alter.name);
                for operation in alter.operations {
                    match operation {
                        AlterTableOperation::AddConstraint { constraint, .. } => {
                            self.with_table(&alter.name, |reader, contract| {
                                reader.constraint(contract, constraint, &name);
                            })
                        }
                        other => self.add_loss(
                            &name,
                            format!("`{}` is ignored", text::one_line(&other.to_string())),
                        ),
                    }
                }
            }
            Statement::CreateIndex(index) => {
                let name = last_part(&index.table_name);
                if index.unique && index.predicate.is_none() {
                    self.with_table(&index.table_name, |reader, contract| {
                        reader.key(contract, &index.columns, false, &name)
                    });
                } else if index.unique {
                    self.add_loss(
                        &name,
                        "the unique index is dropped: it covers only some rows",
                    );
                }
            }
            Statement::Comment {
                object_type,
                object_name,
                comment: Some(comment),
                ..
            } => self.comment(&object_type, &object_name, &comment),
            Statement::CreateType { .. } | Statement::Comment { .. } => {}
            other => {
                let text = other.to_string();
                let words: Vec<&str> = text.split_whitespace().take(3).collect();
                self.add_loss(
                    &words.join(" "),
                    "the statement is ignored: it does not define a table",
                );
            }
        }
    }

    /// The index of the contract of a table. A name without a schema means the first table with
    /// this name, and a table without one may be in any schema.
    fn find_table(&self, name: &ObjectName) -> Option<usize> {
        let wanted = lower_parts(name);
        let exact = self.tables.iter().find(|(known, _)| *known == wanted);
        let is_same = |(known, _): &&(Vec<String>, usize)| {
            known.ends_with(&wanted) || wanted.ends_with(known)
        };
        exact
            .or_else(|| self.tables.iter().find(is_same))
            .map(|(_, at)| *at)
    }

    /// Calls `act` with the contract of a table. Reports a loss if there is no such table.
    fn with_table(&mut self, table: &ObjectName, act: impl FnOnce(&mut Self, &mut Contract)) {
        match self.find_table(table) {
            Some(at) => self.with_contract(at, act),
            None => self.add_loss(&last_part(table), "the source does not define this table"),
        }
    }

    fn with_contract(&mut self, at: usize, act: impl FnOnce(&mut Self, &mut Contract)) {
        let Some(mut contract) = self.contracts.get(at).cloned() else {
            return;
        };
        act(self, &mut contract);
        if let Some(slot) = self.contracts.get_mut(at) {
            *slot = contract;
        }
    }

    fn comment(&mut self, kind: &CommentObject, name: &ObjectName, comment: &str) {
        match (kind, name.0.as_slice()) {
            (CommentObject::Table, [_, ..]) => {
                self.with_table(name, |_, contract| contract.doc = text::comment(comment))
            }
            (CommentObject::Column, [table @ .., column]) if !table.is_empty() => {
                let table = ObjectName(table.to_vec());
                let column = part_name(column);
                self.with_table(&table, |reader, contract| {
                    match contract
                        .fields
                        .iter_mut()
                        .find(|field| field.name.eq_ignore_ascii_case(&column))
                    {
                        Some(field) => field.description = text::one_line(comment),
                        None => reader.add_loss(
                            &format!("{}.{column}", last_part(&table)),
                            "the table has no such column",
                        ),
                    }
                });
            }
            _ => self.add_loss(
                &name.to_string(),
                "the comment is ignored: it does not belong to a table or a column",
            ),
        }
    }
}
