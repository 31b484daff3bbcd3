//! Builds a `select` incrementally from operations.
//!
//! Operations are merged into one `select` as long as that preserves their meaning. This matters
//! for `sort | take`, because row order is not preserved between steps.

use runi_model::sql::readable_name;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum SelectOrder {
    #[default]
    None,
    /// The text after `order by`, and the columns that it reads.
    By(String, Vec<String>),
    /// The rows were sorted, but the keys are gone.
    Lost,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct SelectBuilder {
    /// The table or step that it reads.
    pub from: String,
    /// The name of `from` in the condition of a join.
    pub alias: String,
    /// Raw SQL typed by the user. It overrides every field except `limit`.
    pub typed: Option<String>,
    /// Further tables and steps that it may read.
    pub others: Vec<String>,
    pub join: Option<String>,
    /// The projection. `None` keeps all columns.
    pub columns: Option<String>,
    pub is_distinct: bool,
    pub filters: Vec<String>,
    pub group: Vec<String>,
    /// The items of `group_by`, as long as `aggregate` can follow.
    pub keys: Option<String>,
    pub order: SelectOrder,
    pub limit: Option<usize>,
    /// Whether the query does more than read `from`.
    pub is_changed: bool,
    /// Whether the only column is the result of a path, so that the next path continues from it.
    pub is_value: bool,
}

impl SelectBuilder {
    pub(crate) fn of(table: &str) -> Self {
        Self {
            from: table.to_owned(),
            alias: table.to_owned(),
            ..Self::default()
        }
    }

    /// Whether it only filters and sorts, so that any operation can be added.
    pub(crate) fn is_open(&self) -> bool {
        self.typed.is_none() && self.columns.is_none() && !self.is_distinct && self.limit.is_none()
    }

    pub(crate) fn reads(&self) -> Vec<String> {
        self.others
            .iter()
            .chain(Some(&self.from).filter(|_| self.typed.is_none()))
            .cloned()
            .collect()
    }

    /// Renders the query with one clause per line.
    pub(crate) fn sql(&self) -> String {
        let mut clauses = Vec::new();
        if let Some(typed) = &self.typed {
            clauses.push(typed.clone());
        } else {
            clauses.push(format!(
                "select {}{}",
                if self.is_distinct { "distinct " } else { "" },
                self.columns.as_deref().unwrap_or("*")
            ));
            let alias = if self.join.is_some() && self.alias != self.from {
                format!(" as {}", readable_name(&self.alias))
            } else {
                String::new()
            };
            clauses.push(format!("from {}{alias}", readable_name(&self.from)));
            clauses.extend(self.join.clone());

            match self.filters.as_slice() {
                [] => {}
                [filter] => clauses.push(format!("where {filter}")),
                filters => clauses.push(format!("where ({})", filters.join(") and ("))),
            }
            if !self.group.is_empty() {
                clauses.push(format!("group by {}", self.group.join(", ")));
            }
            if let SelectOrder::By(keys, _) = &self.order {
                clauses.push(format!("order by {keys}"));
            }
        }

        clauses.extend(self.limit.map(|limit| format!("limit {limit}")));
        clauses.join("\n")
    }
}

/// A column of a result.
#[derive(Debug, Clone)]
pub(crate) struct ResultColumn {
    pub sql: String,
    pub name: String,
}

impl ResultColumn {
    pub(crate) fn column(name: &str) -> Self {
        Self {
            sql: readable_name(name),
            name: name.to_owned(),
        }
    }

    pub(crate) fn is_column(&self) -> bool {
        self.sql == "*" || self.sql == readable_name(&self.name)
    }

    pub(crate) fn list(items: &[Self]) -> String {
        let text = |item: &Self| {
            if item.is_column() {
                item.sql.clone()
            } else {
                format!("{} as {}", item.sql, readable_name(&item.name))
            }
        };
        items.iter().map(text).collect::<Vec<_>>().join(", ")
    }
}
