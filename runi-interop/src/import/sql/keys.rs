//! Reads the constraints of a table: keys, checks and references.

use super::{SqlReader, check, find_column};
use crate::import::key;
use runi_model::contract::{Contract, ForeignKey};
use sqlparser::ast::{Expr, ForeignKeyConstraint, Ident, IndexColumn, TableConstraint};

impl SqlReader {
    pub(super) fn constraint(
        &mut self,
        contract: &mut Contract,
        constraint: TableConstraint,
        at: &str,
    ) {
        match constraint {
            TableConstraint::PrimaryKey(key) => self.key(contract, &key.columns, true, at),
            TableConstraint::Unique(key) => self.key(contract, &key.columns, false, at),
            TableConstraint::ForeignKey(key) => {
                let columns = key.columns.clone();
                self.references.push((contract.name.clone(), key, columns));
            }
            TableConstraint::Check(check) => {
                if let Err(why) =
                    check::add_check(contract, check.name.map(|name| name.value), &check.expr)
                {
                    self.add_loss(at, why.to_string());
                }
            }
            // An index does not restrict the data.
            TableConstraint::Index(_) | TableConstraint::FulltextOrSpatial(_) => {}
            other => self.add_loss(at, format!("`{other}` is dropped")),
        }
    }

    pub(super) fn key(
        &mut self,
        contract: &mut Contract,
        columns: &[IndexColumn],
        primary: bool,
        at: &str,
    ) {
        let named = columns.iter().map(|column| match &column.column.expr {
            Expr::Identifier(ident) => find_column(contract, &ident.value),
            _ => None,
        });
        let Some(columns) = named
            .collect::<Option<Vec<String>>>()
            .filter(|columns| !columns.is_empty())
        else {
            return self.add_loss(
                at,
                "the key is dropped: contracts support only keys over columns",
            );
        };

        let key = key(columns, primary);
        match key.columns.as_slice() {
            [one] if !primary => {
                if let Some(field) = contract.fields.iter_mut().find(|field| field.name == *one) {
                    field.rules.unique = Some(key);
                }
            }
            _ if primary => contract.keys.insert(0, key),
            _ => contract.keys.push(key),
        }
    }

    pub(super) fn reference(
        &mut self,
        contract: &mut Contract,
        key: &ForeignKeyConstraint,
        columns: &[Ident],
        at: &str,
    ) {
        let target = self
            .find_table(&key.foreign_table)
            .and_then(|at| self.contracts.get(at));
        let other = target.map_or_else(
            || self.contract_name(&key.foreign_table),
            |target| target.name.clone(),
        );
        let primary = target
            .and_then(|contract| contract.keys.iter().find(|key| key.primary))
            .map(|key| key.columns.clone());
        let referred: Vec<String> = match key.referred_columns.as_slice() {
            [] => primary.unwrap_or_default(),
            named => named.iter().map(|ident| ident.value.clone()).collect(),
        };

        let key_field = target
            .zip(referred.first())
            .and_then(|(it, name)| it.field(name));
        let key_type = key_field.map(|field| field.ty.clone());

        match (columns, referred.as_slice()) {
            ([column], [target]) => {
                let column =
                    find_column(contract, &column.value).unwrap_or_else(|| column.value.clone());

                let own_type = contract.field(&column).map(|field| &field.ty);
                if let Some((own, key)) = own_type.zip(key_type)
                    && *own != key
                    && !(own.is_textual() && key.is_textual())
                {
                    let loss = format!(
                        "the reference to `{other}` is dropped: `{column}` is `{own}` and its key is \
                         `{key}`, but `@references` needs equal types"
                    );
                    return self.add_loss(at, loss);
                }

                contract.references.push(ForeignKey {
                    column,
                    contract: other,
                    target: target.clone(),
                    on_fail: None,
                });
            }
            (_, []) => self.add_loss(
                at,
                format!(
                    "the reference to `{other}` is dropped: it names no \
                     column, and the key of the table is unknown"
                ),
            ),
            _ => self.add_loss(
                at,
                format!(
                    "the reference over {} columns to `{other}` is dropped: `@references` \
                     supports only one column",
                    columns.len()
                ),
            ),
        }
    }
}
