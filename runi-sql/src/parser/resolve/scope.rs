//! The names that a part of a query can read.

use datafusion::sql::sqlparser::ast::{Ident, TableAlias};

/// A table in `from`, a view or a `with` query.
#[derive(Debug, Clone, Default)]
pub(crate) struct Relation {
    /// Empty for a subquery without an alias.
    pub(crate) name: String,
    /// The name of an expression without an alias is empty.
    pub(crate) columns: Vec<String>,
}

impl Relation {
    pub(super) fn unnamed(columns: Vec<String>) -> Self {
        let name = String::new();
        Self { name, columns }
    }

    /// Applies `as name(a, b)`.
    pub(super) fn aliased(mut self, alias: Option<&TableAlias>) -> Self {
        if let Some(alias) = alias {
            self.name.clone_from(&alias.name.value);
            let names = alias.columns.iter().map(|column| column.name.value.clone());
            let renamed = alias.columns.len().min(self.columns.len());
            self.columns.splice(..renamed, names);
        }
        self
    }
}

/// The relations in the `from` of one `select`.
#[derive(Debug, Default)]
pub(super) struct Scope {
    pub(super) relations: Vec<Relation>,
    /// The columns that rewrites have added, and that `*` must not select, each with its relation.
    pub(super) hidden: Vec<(String, Ident)>,
    /// The columns of `using`, once for each join.
    pub(super) common: Vec<String>,
    /// The relations that are calls with one column. As a value, such a name is that column and not a row.
    pub(super) scalar_functions: Vec<String>,
    /// The relations that an outer join pads with nulls.
    pub(super) padded: Vec<String>,
}

impl Scope {
    pub(super) fn columns(&self) -> impl Iterator<Item = &String> + Clone {
        self.relations.iter().flat_map(|it| &it.columns)
    }

    /// The columns of `*`, which has those of `using` only once.
    pub(super) fn merged_columns(&self) -> Vec<String> {
        let mut columns: Vec<String> = self.columns().cloned().collect();
        for name in &self.common {
            let mut positions = (0..columns.len()).filter(|at| columns.get(*at) == Some(name));
            if let Some(second) = positions.nth(1) {
                columns.remove(second);
            }
        }
        columns
    }

    /// Finds a relation, and corrects the spelling of its name.
    pub(super) fn relation(&self, name: &mut Ident) -> Option<&Relation> {
        respell(name, self.relations.iter().map(|it| &it.name));
        self.relations.iter().find(|it| it.name == name.value)
    }
}

/// Gives an identifier the spelling of the name that it refers to, and returns whether any matches.
///
/// An unquoted identifier matches in any case, but an exact match wins. One that matches two spellings
/// stays as it is, so the planner reports it.
pub(super) fn respell<'n>(
    ident: &mut Ident,
    names: impl Iterator<Item = &'n String> + Clone,
) -> bool {
    if names.clone().any(|name| *name == ident.value) {
        return true;
    }
    if ident.quote_style.is_some() {
        return false;
    }

    let mut matches = names.filter(|name| name.eq_ignore_ascii_case(&ident.value));
    let Some(first) = matches.next() else {
        return false;
    };
    if matches.all(|other| other == first) {
        ident.value.clone_from(first);
    }
    true
}

/// A name that matches exactly, in generated SQL.
pub(super) fn quoted(name: &str) -> Ident {
    Ident::with_quote('"', name)
}
