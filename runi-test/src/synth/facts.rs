//! Finds the comparisons in a `@rule`, so that values can be computed instead of guessed.
//!
//! These are only hints: the engine judges each row. A part of a rule that is not understood here is left to chance.

use runi_model::contract::Contract;
use sqlparser::ast::{BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, UnaryOperator, Value};
use sqlparser::dialect::GenericDialect;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, Tokenizer};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Test {
    Less,
    AtMost,
    /// Equal to one of the operands.
    Equal,
    AtLeast,
    More,
    /// The operand is a regular expression, and not SQL.
    Matches,
}

impl Test {
    /// The same comparison with the sides swapped.
    fn mirrored(self) -> Self {
        match self {
            Self::Less => Self::More,
            Self::AtMost => Self::AtLeast,
            Self::AtLeast => Self::AtMost,
            Self::More => Self::Less,
            Self::Equal | Self::Matches => self,
        }
    }

    /// Narrows a span to the values that pass the comparison with `operand`.
    pub(super) fn narrow(self, (lo, hi): (i128, i128), operand: i128) -> (i128, i128) {
        match self {
            Self::Less => (lo, hi.min(operand.saturating_sub(1))),
            Self::AtMost => (lo, hi.min(operand)),
            Self::AtLeast => (lo.max(operand), hi),
            Self::More => (lo.max(operand.saturating_add(1)), hi),
            Self::Equal | Self::Matches => (lo, hi),
        }
    }
}

/// A field is compared with expressions that do not depend on it.
#[derive(Debug, Clone)]
pub(super) struct Fact {
    pub field: usize,
    pub test: Test,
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
        Ok(tokens) => tokens.iter().any(|token| matches!(token, Token::Word(word) if word.value == name)),
        Err(_) => sql.contains(name),
    };
    contract.fields.iter().enumerate().filter(|(_, field)| occurs(&field.name)).map(|(at, _)| at).collect()
}

/// The comparisons of a rule. Each has a fact for each field that it can be solved for, the best first.
pub(super) fn comparisons(sql: &str, contract: &Contract) -> Vec<Vec<Fact>> {
    let mut finder = Finder { contract, found: Vec::new() };
    if let Ok(expr) = Parser::new(&GenericDialect).try_with_sql(sql).and_then(|mut parser| parser.parse_expr()) {
        finder.visit(&expr, true, false);
    }
    finder.found
}

struct Finder<'a> {
    contract: &'a Contract,
    found: Vec<Vec<Fact>>,
}

impl Finder<'_> {
    /// `holds` is the result that the expression should have.
    fn visit(&mut self, expr: &Expr, holds: bool, optional: bool) {
        match expr {
            Expr::Nested(inner) | Expr::IsTrue(inner) => self.visit(inner, holds, optional),
            Expr::UnaryOp { op: UnaryOperator::Not, expr: inner } | Expr::IsFalse(inner) => self.visit(inner, !holds, optional),
            Expr::BinaryOp { left, op: op @ (BinaryOperator::And | BinaryOperator::Or), right } => {
                let optional = optional || (*op == BinaryOperator::Or) == holds;
                self.visit(left, holds, optional);
                self.visit(right, holds, optional);
            }
            Expr::BinaryOp { left, op, right } => {
                let test = match (op, holds) {
                    (BinaryOperator::Lt, true) | (BinaryOperator::GtEq, false) => Test::Less,
                    (BinaryOperator::LtEq, true) | (BinaryOperator::Gt, false) => Test::AtMost,
                    (BinaryOperator::Eq, true) | (BinaryOperator::NotEq, false) => Test::Equal,
                    (BinaryOperator::GtEq, true) | (BinaryOperator::Lt, false) => Test::AtLeast,
                    (BinaryOperator::Gt, true) | (BinaryOperator::LtEq, false) => Test::More,
                    _ => return,
                };
                self.compare(left, test, right, optional);
            }
            Expr::Between { expr, negated, low, high } => {
                let inside = holds != *negated;
                self.compare(expr, if inside { Test::AtLeast } else { Test::Less }, low, optional || !inside);
                self.compare(expr, if inside { Test::AtMost } else { Test::More }, high, optional || !inside);
            }
            Expr::InList { expr, list, negated } if holds != *negated => {
                let fact = self.fact(expr, Test::Equal, list.iter().map(ToString::to_string).collect(), optional);
                self.found.push(fact.into_iter().collect());
            }
            Expr::Like { negated, expr, pattern, .. } if holds != *negated => {
                if let Some(like) = escaped_text(pattern) {
                    self.add_pattern(expr, like.replace('_', "[a-z]").replace('%', "[a-z]*"), optional);
                }
            }
            Expr::Function(_) if holds => {
                for (function, before, after) in [("starts_with", "", "[a-z]*"), ("ends_with", "[a-z]*", "")] {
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

    fn add_pattern(&mut self, side: &Expr, pattern: String, optional: bool) {
        if let Some(fact) = self.fact(side, Test::Matches, Vec::new(), optional) {
            self.found.push(vec![Fact { operands: vec![pattern], ..fact }]);
        }
    }

    fn compare(&mut self, left: &Expr, test: Test, right: &Expr, optional: bool) {
        let (left_sql, right_sql) = (left.to_string(), right.to_string());
        if let [field] = arguments(left, "length")[..]
            && let Ok(length) = right_sql.parse::<u16>().map(i128::from)
        {
            let repeats = match test {
                Test::Less | Test::AtMost => format!("0,{}", test.narrow((0, length), length).1),
                Test::More | Test::AtLeast => format!("{},", test.narrow((0, length), length).0),
                Test::Equal | Test::Matches => length.to_string(),
            };
            self.add_pattern(field, format!("[a-z]{{{repeats}}}"), optional);
        }
        let mut facts = Vec::new();
        if let ([inner], Test::Less | Test::AtMost) = (&arguments(left, "abs")[..], test) {
            self.solve(inner, test.mirrored(), format!("-({right_sql})"), optional, &mut facts);
            self.found.push(std::mem::take(&mut facts));
            self.solve(inner, test, right_sql, optional, &mut facts);
        } else {
            self.solve(left, test, right_sql, optional, &mut facts);
            self.solve(right, test.mirrored(), left_sql, optional, &mut facts);
        }
        let stands_alone = |fact: &Fact| [left, right].into_iter().any(|side| self.field(side) == Some(fact.field));
        facts.sort_by_key(|fact| (!stands_alone(fact), std::cmp::Reverse(fact.field)));
        self.found.push(facts);
    }

    /// Adds a fact for each field that is a term of the sum `side`, by moving the other terms to the `other` side.
    fn solve(&self, side: &Expr, test: Test, other: String, optional: bool, facts: &mut Vec<Fact>) {
        match side {
            Expr::Nested(inner) => self.solve(inner, test, other, optional, facts),
            Expr::BinaryOp { left, op: BinaryOperator::Plus, right } => {
                self.solve(left, test, format!("({other}) - ({right})"), optional, facts);
                self.solve(right, test, format!("({other}) - ({left})"), optional, facts);
            }
            Expr::BinaryOp { left, op: BinaryOperator::Minus, right } => {
                self.solve(left, test, format!("({right}) + ({other})"), optional, facts);
                self.solve(right, test.mirrored(), format!("({left}) - ({other})"), optional, facts);
            }
            _ => facts.extend(self.fact(side, test, vec![other], optional)),
        }
    }

    fn field(&self, expr: &Expr) -> Option<usize> {
        let Expr::Identifier(name) = expr else { return None };
        self.contract.fields.iter().position(|field| field.name == name.value)
    }

    fn fact(&self, side: &Expr, test: Test, operands: Vec<String>, optional: bool) -> Option<Fact> {
        let field = self.field(side)?;
        let needs = fields_in(&operands.join(", "), self.contract);
        (!needs.contains(&field)).then_some(Fact { field, test, operands, needs, optional })
    }
}

/// The arguments of a call of `function`. Any other expression has none.
fn arguments<'a>(expr: &'a Expr, function: &str) -> Vec<&'a Expr> {
    let Expr::Function(Function { name, args: FunctionArguments::List(list), .. }) = expr else { return Vec::new() };
    let all = list.args.iter().filter(|_| name.to_string().eq_ignore_ascii_case(function));
    all.filter_map(|argument| if let FunctionArg::Unnamed(FunctionArgExpr::Expr(inner)) = argument { Some(inner) } else { None }).collect()
}

/// A text constant, as a regular expression.
fn escaped_text(expr: &Expr) -> Option<String> {
    let Expr::Value(value) = expr else { return None };
    if let Value::SingleQuotedString(text) = &value.value { Some(regex_syntax::escape(text)) } else { None }
}
