//! Extracts constraints from a `@rule`, so that values can be computed instead of guessed.
//!
//! Constraints are only hints: the engine validates every row. Unsupported parts of a rule fall
//! back to rejection sampling.

use super::forms::{arguments, escaped_text, in_seconds, parse, repaired};
use runi_model::contract::Contract;
use sqlparser::ast::{BinaryOperator, CaseWhen, Expr, UnaryOperator};
use sqlparser::dialect::GenericDialect;
use sqlparser::tokenizer::{Token, Tokenizer};

/// How many branches of a `case` are solved. Each repeats the conditions of the earlier ones.
const MAX_BRANCHES: usize = 32;
/// The maximum list length that a rule can require. A search may generate the list thousands of
/// times.
const MAX_DEMANDED_ITEMS: u16 = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConstraintOperator {
    Less,
    AtMost,
    /// Equal to one of the operands.
    Equal,
    AtLeast,
    More,
    /// The operand is a regular expression, and not SQL.
    Matches,
    /// A list has at least as many items as the operand says.
    Items,
    /// A repair. The operand depends on the field itself, and yields a similar value that satisfies
    /// the rule, or null if the value is already valid.
    Repair,
}

impl ConstraintOperator {
    /// The same comparison with the sides swapped.
    fn mirrored(self) -> Self {
        match self {
            Self::Less => Self::More,
            Self::AtMost => Self::AtLeast,
            Self::AtLeast => Self::AtMost,
            Self::More => Self::Less,
            Self::Equal | Self::Matches | Self::Items | Self::Repair => self,
        }
    }

    /// Narrows a span to the values that pass the comparison with `operand`.
    pub(super) fn narrow(self, (lo, hi): (i128, i128), operand: i128) -> (i128, i128) {
        match self {
            Self::Less => (lo, hi.min(operand.saturating_sub(1))),
            Self::AtMost => (lo, hi.min(operand)),
            Self::AtLeast => (lo.max(operand), hi),
            Self::More => (lo.max(operand.saturating_add(1)), hi),
            Self::Equal | Self::Matches | Self::Items | Self::Repair => (lo, hi),
        }
    }
}

/// A comparison of a field with expressions that do not depend on it.
#[derive(Debug, Clone)]
pub(super) struct FieldConstraint {
    pub field: usize,
    pub test: ConstraintOperator,
    pub operands: Vec<String>,
    /// The fields in the operands.
    pub needs: Vec<usize>,
    /// Whether the rule can hold without this, as with one side of an `or`.
    pub optional: bool,
}

/// The positions of the fields whose names occur in SQL, in ascending order.
pub(super) fn fields_in(sql: &str, contract: &Contract) -> Vec<usize> {
    let tokens = Tokenizer::new(&GenericDialect, sql).tokenize();
    let occurs = |name: &str| match &tokens {
        Ok(tokens) => tokens
            .iter()
            .any(|token| matches!(token, Token::Word(word) if word.value == name)),
        Err(_) => sql.contains(name),
    };
    contract
        .fields
        .iter()
        .enumerate()
        .filter(|(_, field)| occurs(&field.name))
        .map(|(at, _)| at)
        .collect()
}

/// The comparisons of a rule. Each has one constraint per field that it can be solved for, best
/// first.
pub(super) fn comparisons(sql: &str, contract: &Contract) -> Vec<Vec<FieldConstraint>> {
    let mut finder = ConstraintFinder {
        contract,
        guards: Vec::new(),
        found: Vec::new(),
    };
    if let Some(expr) = parse(sql) {
        finder.visit(&expr, true, false);
    }
    finder.found
}

struct ConstraintFinder<'a> {
    contract: &'a Contract,
    /// The conditions under which a `case` gets to the current expression.
    guards: Vec<String>,
    found: Vec<Vec<FieldConstraint>>,
}

impl ConstraintFinder<'_> {
    /// Collects the constraints that make `expr` evaluate to `holds`.
    #[expect(
        clippy::too_many_lines,
        reason = "one match arm per kind of expression"
    )]
    fn visit(&mut self, expr: &Expr, holds: bool, optional: bool) {
        if holds && let Some(constraint) = self.repair(expr) {
            self.found.push(vec![constraint]);
        }

        match expr {
            Expr::Case {
                operand,
                conditions,
                else_result,
                ..
            } => {
                let outer = self.guards.len();
                for CaseWhen { condition, result } in conditions.iter().take(MAX_BRANCHES) {
                    let test = operand.as_ref().map_or_else(
                        || condition.to_string(),
                        |operand| format!("({operand}) = ({condition})"),
                    );
                    self.guards.push(format!("({test})"));
                    self.visit(result, holds, true);
                    self.guards.pop();
                    self.guards.push(format!("(({test}) is not true)"));
                }
                if let Some(result) = else_result {
                    self.visit(result, holds, true);
                }
                self.guards.truncate(outer);
            }
            Expr::IsNotDistinctFrom(left, right) if holds => {
                self.compare(left, ConstraintOperator::Equal, right, optional)
            }
            Expr::Nested(inner) | Expr::IsTrue(inner) => self.visit(inner, holds, optional),
            Expr::UnaryOp {
                op: UnaryOperator::Not,
                expr: inner,
            }
            | Expr::IsFalse(inner) => self.visit(inner, !holds, optional),
            Expr::BinaryOp {
                left,
                op: op @ (BinaryOperator::And | BinaryOperator::Or),
                right,
            } => {
                let optional = optional || (*op == BinaryOperator::Or) == holds;
                self.visit(left, holds, optional);
                self.visit(right, holds, optional);
            }
            Expr::BinaryOp { left, op, right } => {
                if let Some(test) = constraint_operator(op, holds) {
                    self.compare(left, test, right, optional);
                }
            }
            Expr::Between {
                expr,
                negated,
                low,
                high,
            } => {
                let inside = holds != *negated;
                let (to_low, to_high) = if inside {
                    (ConstraintOperator::AtLeast, ConstraintOperator::AtMost)
                } else {
                    (ConstraintOperator::Less, ConstraintOperator::More)
                };
                self.compare(expr, to_low, low, optional || !inside);
                self.compare(expr, to_high, high, optional || !inside);
            }
            Expr::InList {
                expr,
                list,
                negated,
            } if holds != *negated => {
                let constraint = self.constraint(
                    expr,
                    ConstraintOperator::Equal,
                    list.iter().map(ToString::to_string).collect(),
                    optional,
                );
                self.found.push(constraint.into_iter().collect());
            }
            Expr::Like {
                negated,
                expr,
                pattern,
                ..
            } if holds != *negated => {
                if let Some(like) = escaped_text(pattern) {
                    self.add_pattern(
                        expr,
                        like.replace('_', "[a-z]").replace('%', "[a-z]*"),
                        optional,
                    );
                }
            }
            Expr::Function(_) if holds => {
                for (function, before, after) in
                    [("starts_with", "", "[a-z]*"), ("ends_with", "[a-z]*", "")]
                {
                    if let [field, part] = arguments(expr, function)[..]
                        && let Some(part) = escaped_text(part)
                    {
                        self.add_pattern(field, format!("{before}{part}{after}"), optional);
                    }
                }
            }
            _ => {}
        }
    }

    /// A constraint that repairs a field so that `condition` holds.
    fn repair(&self, condition: &Expr) -> Option<FieldConstraint> {
        let (side, sql) = repaired(condition)?;
        let field = self.field(side)?;
        let guards = self.guards.iter().map(String::as_str);
        let sql = format!(
            "case when {} then {sql} end",
            guards
                .chain([&*format!("not ({condition})")])
                .collect::<Vec<_>>()
                .join(" and ")
        );
        let needs = fields_in(&sql, self.contract)
            .into_iter()
            .filter(|at| *at != field)
            .collect();
        Some(FieldConstraint {
            field,
            test: ConstraintOperator::Repair,
            operands: vec![sql],
            needs,
            optional: true,
        })
    }

    fn add_pattern(&mut self, side: &Expr, pattern: String, optional: bool) {
        if let Some(constraint) =
            self.constraint(side, ConstraintOperator::Matches, Vec::new(), optional)
        {
            self.found.push(vec![FieldConstraint {
                operands: vec![pattern],
                ..constraint
            }]);
        }
    }

    fn compare(&mut self, left: &Expr, test: ConstraintOperator, right: &Expr, optional: bool) {
        let (left_sql, right_sql) = (left.to_string(), right.to_string());
        if let [field] = arguments(left, "length")[..]
            && let Ok(length) = right_sql.parse::<u16>().map(i128::from)
        {
            let repeats = match test {
                ConstraintOperator::Less | ConstraintOperator::AtMost => {
                    format!("0,{}", test.narrow((0, length), length).1)
                }
                ConstraintOperator::More | ConstraintOperator::AtLeast => {
                    format!("{},", test.narrow((0, length), length).0)
                }
                ConstraintOperator::Equal
                | ConstraintOperator::Matches
                | ConstraintOperator::Items
                | ConstraintOperator::Repair => length.to_string(),
            };
            self.add_pattern(field, format!("[a-z]{{{repeats}}}"), optional);
        }

        if let (
            [field],
            ConstraintOperator::Equal | ConstraintOperator::AtLeast | ConstraintOperator::More,
        ) = (
            &[
                arguments(left, "array_length"),
                arguments(left, "cardinality"),
            ]
            .concat()[..],
            test,
        ) && let Ok(items @ ..=MAX_DEMANDED_ITEMS) = right_sql.parse::<u16>()
        {
            let least = u32::from(items) + u32::from(test == ConstraintOperator::More);
            self.found.extend(
                self.constraint(
                    field,
                    ConstraintOperator::Items,
                    vec![least.to_string()],
                    optional,
                )
                .map(|constraint| vec![constraint]),
            );
        }

        let mut constraints = Vec::new();
        if let ([inner], ConstraintOperator::Less | ConstraintOperator::AtMost) =
            (&arguments(left, "abs")[..], test)
        {
            self.solve(
                inner,
                test.mirrored(),
                format!("-({right_sql})"),
                optional,
                &mut constraints,
            );
            self.found.push(std::mem::take(&mut constraints));
            self.solve(inner, test, right_sql, optional, &mut constraints);
        } else {
            self.solve(left, test, right_sql, optional, &mut constraints);
            self.solve(right, test.mirrored(), left_sql, optional, &mut constraints);
        }

        let stands_alone = |constraint: &FieldConstraint| {
            [left, right]
                .into_iter()
                .any(|side| self.field(side) == Some(constraint.field))
        };
        constraints.sort_by_key(|constraint| {
            (
                !stands_alone(constraint),
                std::cmp::Reverse(constraint.field),
            )
        });
        self.found.push(constraints);
    }

    /// Adds a constraint for each field in `side`, by moving the remaining terms to the `other`
    /// side.
    fn solve(
        &self,
        side: &Expr,
        test: ConstraintOperator,
        other: String,
        optional: bool,
        constraints: &mut Vec<FieldConstraint>,
    ) {
        let mut solve = |side, test, other| self.solve(side, test, other, optional, constraints);

        match side {
            Expr::Nested(inner) => solve(inner, test, other),
            Expr::BinaryOp {
                left,
                op: BinaryOperator::Plus,
                right,
            } => {
                solve(left, test, format!("({other}) - ({right})"));
                solve(right, test, format!("({other}) - ({left})"));
            }
            Expr::BinaryOp {
                left,
                op: BinaryOperator::Minus,
                right,
            } => {
                solve(left, test, format!("({right}) + ({other})"));
                solve(right, test.mirrored(), format!("({left}) - ({other})"));
            }
            // Only equations: a negative factor would reverse an inequality.
            Expr::BinaryOp {
                left,
                op: BinaryOperator::Multiply,
                right,
            } if test == ConstraintOperator::Equal => {
                solve(
                    left,
                    test,
                    format!("cast({other} as double) / nullif({right}, 0)"),
                );
                solve(
                    right,
                    test,
                    format!("cast({other} as double) / nullif({left}, 0)"),
                );
            }
            Expr::BinaryOp {
                left,
                op: BinaryOperator::Divide,
                right,
            } if test == ConstraintOperator::Equal => {
                solve(left, test, format!("({other}) * ({right})"));
            }
            Expr::UnaryOp {
                op: UnaryOperator::Minus,
                expr,
            } => solve(expr, test.mirrored(), format!("-({other})")),
            _ => match in_seconds(side) {
                Some(
                    span @ Expr::BinaryOp {
                        op: BinaryOperator::Minus,
                        ..
                    },
                ) => {
                    solve(
                        span,
                        test,
                        format!("to_timestamp({other}) - to_timestamp(0)"),
                    );
                }
                Some(time) => solve(time, test, format!("to_timestamp({other})")),
                None => constraints.extend(self.constraint(side, test, vec![other], optional)),
            },
        }
    }

    fn field(&self, expr: &Expr) -> Option<usize> {
        let Expr::Identifier(name) = expr else {
            return None;
        };
        self.contract
            .fields
            .iter()
            .position(|field| field.name == name.value)
    }

    fn constraint(
        &self,
        side: &Expr,
        test: ConstraintOperator,
        operands: Vec<String>,
        optional: bool,
    ) -> Option<FieldConstraint> {
        let field = self.field(side)?;
        let guarded = |sql: String| {
            if self.guards.is_empty() {
                sql
            } else {
                format!("case when {} then {sql} end", self.guards.join(" and "))
            }
        };

        let operands: Vec<String> = operands.into_iter().map(guarded).collect();
        let needs = fields_in(&operands.join(", "), self.contract);
        (!needs.contains(&field)).then_some(FieldConstraint {
            field,
            test,
            operands,
            needs,
            optional,
        })
    }
}

/// The constraint for a comparison that must be true (`holds`) or false.
fn constraint_operator(op: &BinaryOperator, holds: bool) -> Option<ConstraintOperator> {
    Some(match (op, holds) {
        (BinaryOperator::Lt, true) | (BinaryOperator::GtEq, false) => ConstraintOperator::Less,
        (BinaryOperator::LtEq, true) | (BinaryOperator::Gt, false) => ConstraintOperator::AtMost,
        (BinaryOperator::Eq, true) | (BinaryOperator::NotEq, false) => ConstraintOperator::Equal,
        (BinaryOperator::GtEq, true) | (BinaryOperator::Lt, false) => ConstraintOperator::AtLeast,
        (BinaryOperator::Gt, true) | (BinaryOperator::LtEq, false) => ConstraintOperator::More,
        _ => return None,
    })
}
