//! `(a, b) in (select x, y …)`, which becomes `exists`.

use super::Resolver;
use super::tables::{derived, replace_source};
use crate::parser::template::Rewritten;
use datafusion::sql::sqlparser::ast::{Expr, Query, Spanned};
use runi_model::sql::quote_name;

/// Whether null must be told from false.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TruthUse {
    Filter,
    Value,
}

impl Resolver<'_, '_> {
    pub(super) fn row_membership(&mut self, expr: &mut Expr, usage: TruthUse) -> Rewritten<()> {
        let Expr::InSubquery {
            expr: row,
            subquery,
            negated,
        } = expr
        else {
            return Ok(());
        };
        let Expr::Tuple(values) = &**row else {
            return Ok(());
        };

        let span = row.span();
        let mut exists = |test| self.has_row(values, subquery, test);
        *expr = match (usage, *negated) {
            (TruthUse::Filter, false) => exists("")?,
            (TruthUse::Filter, true) => {
                let possible = exists("is not false")?;
                self.expander.expr("not $x", span, &[("x", &possible)])?
            }
            (TruthUse::Value, negated) => {
                let args = [("equal", &exists("")?), ("unknown", &exists("is null")?)];
                let template = format!(
                    "case when $equal then {} when $unknown then null else {negated} end",
                    !negated
                );
                // Both tests contain the subquery, which can have such a test itself.
                self.expander.duplicate(args[0].1)?;
                self.expander.expr(&template, span, &args)?
            }
        };
        Ok(())
    }

    /// Whether the comparison of `values` with some row of `rows` passes `test`, such as `is null`.
    fn has_row(&mut self, values: &[Expr], rows: &Query, test: &str) -> Rewritten<Expr> {
        let columns: Vec<String> = values.iter().map(|_| self.generate_name("item")).collect();
        let parameters: Vec<String> = (0..values.len()).map(|at| format!("v{at}")).collect();

        let pairs = parameters.iter().zip(&columns);
        let equalities: Vec<String> = pairs
            .map(|(value, column)| format!("${value} = {}", quote_name(column)))
            .collect();
        let template = format!(
            "select 1 from _ where ({}) {test}",
            equalities.join(" and ")
        );
        let args: Vec<_> = parameters.iter().map(String::as_str).zip(values).collect();

        let mut subquery = self.expander.query(&template, rows.span(), &args)?;
        let source = derived(
            Box::new(rows.clone()),
            &self.generate_name("rows"),
            &columns,
        );
        replace_source(&mut subquery, source);
        Ok(Expr::Exists {
            subquery,
            negated: false,
        })
    }
}
