//! The normal form of chains of `and` or `or`.

use super::{FormWriter, call, dual, sorted};
use datafusion::logical_expr::{Between, BinaryExpr, Expr, Operator};

impl FormWriter<'_> {
    /// Flattens a chain of `and` or `or`. The `bool` of each part says whether it is negated.
    pub(super) fn flatten<'e>(
        op: Operator,
        parts: Vec<(&'e Expr, bool)>,
        out: &mut Vec<(&'e Expr, bool)>,
    ) {
        for (part, negate) in parts {
            match part {
                Expr::Alias(alias) => Self::flatten(op, vec![(&alias.expr, negate)], out),
                Expr::Not(inner) => Self::flatten(op, vec![(inner, !negate)], out),
                Expr::BinaryExpr(binary) if matches!(binary.op, Operator::And | Operator::Or) => {
                    let own = if negate { dual(binary.op) } else { binary.op };
                    if own == op {
                        Self::flatten(
                            op,
                            vec![(&binary.left, negate), (&binary.right, negate)],
                            out,
                        );
                    } else {
                        out.push((part, negate));
                    }
                }
                other => out.push((other, negate)),
            }
        }
    }

    pub(super) fn chain(&self, op: Operator, parts: Vec<(&Expr, bool)>) -> Option<String> {
        let forms = self.chain_parts(op, parts)?;
        match forms.as_slice() {
            [one] => Some(one.clone()),
            _ => call(&op.to_string(), &forms),
        }
    }

    /// The sorted parts of a chain. A part that can fail keeps its position among the others.
    fn chain_parts(&self, op: Operator, parts: Vec<(&Expr, bool)>) -> Option<Vec<String>> {
        let mut flat = Vec::new();
        Self::flatten(op, parts, &mut flat);

        // In a chain of `and`, `x between 1 and 2` becomes two parts.
        let mut spread: Vec<(Expr, bool)> = Vec::new();
        for (part, negate) in flat {
            match part {
                Expr::Between(between)
                    if (op == Operator::Or) == (between.negated != negate)
                        && !self.can_fail(&between.low)
                        && !self.can_fail(&between.high) =>
                {
                    let (low, high) = self.bounds(between, between.negated != negate);
                    spread.extend([(low, false), (high, false)]);
                }
                other => spread.push((other.clone(), negate)),
            }
        }

        let mut forms: Vec<String> = Vec::with_capacity(spread.len());
        // The forms since the last part that can fail. Their order does not matter.
        let mut movable: Vec<String> = Vec::new();
        for (part, negate) in &spread {
            let form = if *negate {
                self.negated(part)?
            } else {
                self.write(part)?
            };
            if self.unordered || !self.can_fail(part) {
                movable.push(form);
                continue;
            }
            forms.extend(sorted(std::mem::take(&mut movable)));
            forms.push(form);
        }

        forms.extend(sorted(movable));
        Some(forms)
    }

    /// The two comparisons of a `between`. With `negated`, they are true outside of the limits.
    pub(super) fn bounds(&self, between: &Between, negated: bool) -> (Expr, Expr) {
        let (low, high) = if negated {
            (Operator::Lt, Operator::Gt)
        } else {
            (Operator::GtEq, Operator::LtEq)
        };
        let compare = |op, limit: &Expr| {
            Expr::BinaryExpr(BinaryExpr {
                left: between.expr.clone(),
                op,
                right: Box::new(limit.clone()),
            })
        };
        (compare(low, &between.low), compare(high, &between.high))
    }
}
