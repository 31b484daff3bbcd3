//! Rewrites [function chaining](https://duckdb.org/docs/stable/sql/functions/overview#function-chaining-via-the-dot-operator):
//! `name.trim().upper()` is `upper(trim(name))`.

use super::template::take;
use datafusion::sql::sqlparser::ast::{
    AccessExpr, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, VisitMut,
    VisitorMut,
};
use std::ops::ControlFlow;

/// The schema of PostgreSQL's own functions.
const SYSTEM_SCHEMA: &str = "pg_catalog";

pub(super) fn unchain_calls(parsed: &mut impl VisitMut) {
    let _ = parsed.visit(&mut Unchainer);
}

struct Unchainer;

impl VisitorMut for Unchainer {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::Function(call) => {
                let mut path = take_qualifiers(call).into_iter().peekable();
                path.next_if(|schema| schema.value.eq_ignore_ascii_case(SYSTEM_SCHEMA));
                if let Some(first) = path.next() {
                    add_receiver(call, path.fold(Expr::Identifier(first), with_field));
                }
            }
            Expr::CompoundFieldAccess { root, access_chain }
                if access_chain.iter().any(is_method) =>
            {
                let chain = std::mem::take(access_chain);
                *expr = chain.into_iter().fold(take(root), apply);
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

fn is_method(access: &AccessExpr) -> bool {
    matches!(access, AccessExpr::Dot(Expr::Function(_)))
}

fn apply(value: Expr, access: AccessExpr) -> Expr {
    match access {
        AccessExpr::Dot(Expr::Function(mut call)) => {
            let receiver = take_qualifiers(&mut call)
                .into_iter()
                .fold(value, with_field);
            add_receiver(&mut call, receiver);
            Expr::Function(call)
        }
        AccessExpr::Dot(Expr::Identifier(field)) => with_field(value, field),
        other => with_access(value, other),
    }
}

/// Removes all parts of a function's name but the last.
fn take_qualifiers(call: &mut Function) -> Vec<Ident> {
    let count = call.name.0.len().saturating_sub(1);
    let parts = call.name.0.drain(..count);
    parts.filter_map(|part| part.as_ident().cloned()).collect()
}

fn add_receiver(call: &mut Function, receiver: Expr) {
    if let FunctionArguments::List(list) = &mut call.args {
        let receiver = FunctionArg::Unnamed(FunctionArgExpr::Expr(receiver));
        list.args.insert(0, receiver);
    }
}

fn with_field(value: Expr, field: Ident) -> Expr {
    match value {
        Expr::Identifier(first) => Expr::CompoundIdentifier(vec![first, field]),
        Expr::CompoundIdentifier(mut parts) => {
            parts.push(field);
            Expr::CompoundIdentifier(parts)
        }
        other => with_access(other, AccessExpr::Dot(Expr::Identifier(field))),
    }
}

fn with_access(value: Expr, access: AccessExpr) -> Expr {
    let (root, mut access_chain) = match value {
        Expr::CompoundFieldAccess { root, access_chain } => (root, access_chain),
        other => (Box::new(other), Vec::new()),
    };
    access_chain.push(access);
    Expr::CompoundFieldAccess { root, access_chain }
}
