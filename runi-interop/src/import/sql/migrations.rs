//! Applies the statements that change a table to its `create table`.
//!
//! A change that cannot be applied is an error, because the contract would describe a table that no
//! longer exists. Statements about a table that is not yet defined, as at the start of a dump, change
//! nothing.

use super::{FORMAT, lower_parts};
use crate::error::ImportError;
use crate::text;
use sqlparser::ast::{
    AlterColumnOperation, AlterTableOperation, ColumnDef, ColumnOption, ColumnOptionDef,
    CreateTable, Ident, MySQLColumnPosition, ObjectName, ObjectType, Statement,
};
use std::fmt::Display;

/// Returns the statements with the final columns of each table, and without the changes that led to
/// them.
///
/// # Errors
/// A change is not supported, or names a column that its table lacks.
pub(super) fn apply(statements: Vec<Statement>) -> Result<Vec<Statement>, ImportError> {
    let mut result: Vec<Statement> = Vec::new();
    for mut statement in statements {
        match &mut statement {
            Statement::AlterTable(alter) => {
                let defined = find_table(&result, &alter.name).and_then(|at| result.get_mut(at));
                if let Some(Statement::CreateTable(table)) = defined {
                    for operation in std::mem::take(&mut alter.operations) {
                        if !alter_table(table, &operation)? {
                            alter.operations.push(operation);
                        }
                    }
                }
            }
            Statement::Drop {
                object_type: ObjectType::Table,
                names,
                ..
            } => {
                names.retain(|name| !drop_table(&mut result, name));
                if names.is_empty() {
                    continue;
                }
            }
            Statement::RenameTable(_) | Statement::AlterType(_) => {
                return Err(unsupported(&statement));
            }
            _ => {}
        }
        result.push(statement);
    }
    Ok(result)
}

fn unsupported(change: &impl Display) -> ImportError {
    let message = format!(
        "`{}` cannot be applied; import a dump of the resulting schema instead",
        text::one_line(&change.to_string())
    );
    ImportError::unreadable(FORMAT, message, None)
}

/// The position of a table's `create table`. A name without a schema matches any schema.
fn find_table(statements: &[Statement], name: &ObjectName) -> Option<usize> {
    let wanted = lower_parts(name);
    let find = |is_match: &dyn Fn(&[String]) -> bool| {
        statements.iter().position(|statement| {
            matches!(statement, Statement::CreateTable(table) if is_match(&lower_parts(&table.name)))
        })
    };

    find(&|known| known == wanted.as_slice())
        .or_else(|| find(&|known| known.ends_with(&wanted) || wanted.ends_with(known)))
}

/// Removes a table, with the constraints and indexes that were added to it. Returns whether it exists.
fn drop_table(statements: &mut Vec<Statement>, name: &ObjectName) -> bool {
    // After `use`, the same name may mean a table of another database.
    let last_use = statements
        .iter()
        .rposition(|it| matches!(it, Statement::Use(_)));
    let Some(dropped) = find_table(statements, name).filter(|at| Some(*at) > last_use) else {
        return false;
    };

    let is_about_table = |(at, statement): (usize, &Statement)| match statement {
        Statement::AlterTable(alter) => find_table(statements, &alter.name) == Some(dropped),
        Statement::CreateIndex(index) => find_table(statements, &index.table_name) == Some(dropped),
        _ => at == dropped,
    };
    let removed: Vec<bool> = statements.iter().enumerate().map(is_about_table).collect();

    let mut removed = removed.into_iter();
    statements.retain(|_| removed.next() != Some(true));
    true
}

/// Applies an operation that changes columns, and returns whether it is one.
fn alter_table(
    table: &mut CreateTable,
    operation: &AlterTableOperation,
) -> Result<bool, ImportError> {
    let columns = &mut table.columns;
    let find = |columns: &[ColumnDef], name: &Ident| {
        find_column(columns, name).ok_or_else(|| unsupported(operation))
    };
    let insert = |columns: &mut Vec<ColumnDef>,
                  column: ColumnDef,
                  position: Option<&MySQLColumnPosition>,
                  default: usize| {
        let at = match position {
            Some(MySQLColumnPosition::First) => 0,
            Some(MySQLColumnPosition::After(name)) => find(columns, name)? + 1,
            None => default,
        };
        columns.insert(at, column);
        Ok::<(), ImportError>(())
    };

    match operation {
        AlterTableOperation::AddColumn {
            if_not_exists,
            column_def,
            column_position,
            ..
        } => {
            if !*if_not_exists || find_column(columns, &column_def.name).is_none() {
                let end = columns.len();
                insert(columns, column_def.clone(), column_position.as_ref(), end)?;
            }
        }
        AlterTableOperation::DropColumn {
            column_names,
            if_exists,
            ..
        } => {
            for name in column_names {
                if !*if_exists || find_column(columns, name).is_some() {
                    let at = find(columns, name)?;
                    columns.remove(at);
                }
            }
        }
        AlterTableOperation::ModifyColumn {
            col_name,
            data_type,
            options,
            column_position,
        } => {
            let at = find(columns, col_name)?;
            let mut column = columns.remove(at);
            column.data_type = data_type.clone();
            column.options.retain(|it| is_table_constraint(&it.option));
            column.options.extend(options.iter().cloned().map(unnamed));
            insert(columns, column, column_position.as_ref(), at)?;
        }
        AlterTableOperation::AlterColumn { column_name, op } => {
            let at = find(columns, column_name)?;
            return Ok(columns.get_mut(at).is_some_and(|it| alter_column(it, op)));
        }
        // Constraints refer to these names, or are no longer known by theirs.
        AlterTableOperation::RenameColumn { .. }
        | AlterTableOperation::ChangeColumn { .. }
        | AlterTableOperation::RenameTable { .. }
        | AlterTableOperation::SwapWith { .. }
        | AlterTableOperation::DropConstraint { .. }
        | AlterTableOperation::DropPrimaryKey { .. }
        | AlterTableOperation::DropForeignKey { .. }
        | AlterTableOperation::DropIndex { .. } => return Err(unsupported(operation)),
        _ => return Ok(false),
    }
    Ok(true)
}

/// Applies an operation, and returns whether it concerns anything that a field can express.
fn alter_column(column: &mut ColumnDef, operation: &AlterColumnOperation) -> bool {
    let is_default = |it: &ColumnOptionDef| matches!(it.option, ColumnOption::Default(_));
    let options = &mut column.options;

    match operation {
        AlterColumnOperation::SetNotNull => options.push(unnamed(ColumnOption::NotNull)),
        AlterColumnOperation::DropNotNull => {
            options.retain(|it| !matches!(it.option, ColumnOption::NotNull));
        }
        AlterColumnOperation::SetDefault { value } => {
            options.retain(|it| !is_default(it));
            options.push(unnamed(ColumnOption::Default(value.clone())));
        }
        AlterColumnOperation::DropDefault => options.retain(|it| !is_default(it)),
        AlterColumnOperation::SetDataType { data_type, .. } => column.data_type = data_type.clone(),
        AlterColumnOperation::AddGenerated { .. } => return false,
    }
    true
}

/// The position of a column. An exact match takes precedence over one in another case.
fn find_column(columns: &[ColumnDef], name: &Ident) -> Option<usize> {
    let mut names = columns.iter().map(|column| &column.name.value);
    let exact = names.clone().position(|known| *known == name.value);
    exact.or_else(|| names.position(|known| known.eq_ignore_ascii_case(&name.value)))
}

/// Whether an option belongs to the table, so that it outlasts a new definition of its column.
fn is_table_constraint(option: &ColumnOption) -> bool {
    matches!(
        option,
        ColumnOption::PrimaryKey(_)
            | ColumnOption::Unique(_)
            | ColumnOption::ForeignKey(_)
            | ColumnOption::Check(_)
    )
}

fn unnamed(option: ColumnOption) -> ColumnOptionDef {
    ColumnOptionDef { name: None, option }
}
