//! Expands the aliases and macros of the [function library](crate::functions::library).

use super::template::{Expander, Rewritten};
use crate::functions::library::macros::{Macro, alias_target, macros_named};
use crate::functions::reference::{REWRITTEN, name_of};
use datafusion::execution::SessionStateDefaults;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArgumentList, FunctionArguments, Ident, ObjectName, Spanned,
};
use runi_model::sql::{SqlError, SqlErrorKind};
use std::sync::LazyLock;

/// The names of DataFusion's aggregates, which the bodies of macros can call.
static AGGREGATES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let functions = SessionStateDefaults::default_aggregate_functions();
    functions.iter().map(|it| it.name().to_owned()).collect()
});

/// Replaces an alias by the name of its function.
pub(super) fn resolve_alias(function: &mut Function) {
    if let Some(target) = alias_target(&function.name.to_string().to_lowercase()) {
        let name = Ident::with_span(function.name.span(), target);
        function.name = ObjectName::from(vec![name]);
    }
}

/// The body of the macro that a call names. `None` if it calls a function.
pub(super) fn expand_macro(
    call: &Function,
    name: &str,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    let FunctionArguments::List(list) = &call.args else {
        return Ok(None);
    };
    let span = call.name.span();

    let mut overloads = macros_named(name);
    let Some((definition, bound)) = overloads.find_map(|it| Some((it, bind(it, &list.args)?)))
    else {
        let of_macros = macros_named(name).filter(|it| !it.extends_function);
        let rewritten = REWRITTEN.iter().map(|(_, usage, _)| *usage);
        let mut usages = of_macros.map(|it| it.usage).chain(rewritten);
        return match usages.find(|usage| name_of(usage) == name) {
            Some(usage) => Err(Box::new(SqlError {
                kind: SqlErrorKind::Type,
                message: format!("`{name}` cannot be called with these arguments"),
                range: expander.text.known_range(call.span()),
                help: Some(format!("call it as `{usage}`")),
            })),
            None => Ok(None),
        };
    };

    if !definition.is_aggregate() && has_aggregate_clauses(call, list) {
        let help = "remove `distinct`, `order by`, `filter` and `over`";
        return expander.reject(span, format!("`{name}` is not an aggregate"), help);
    }

    let mut values = Vec::new();
    for (parameter, value) in bound {
        values.push(match value {
            Argument::Given(value) => (parameter, value.clone()),
            Argument::Default(sql) => (parameter, expander.expr(sql, span, &[])?),
        });
    }
    let args: Vec<_> = values.iter().map(|(name, value)| (*name, value)).collect();

    // An `order by` breaks the ties of `mode`, which otherwise sorts by value.
    let is_order = |clause: &_| matches!(clause, FunctionArgumentClause::OrderBy(_));
    let body = match name {
        "mode" if list.clauses.iter().any(is_order) => {
            if list.args.len() > 1 {
                let message = "`mode` has both a direction and an `order by`";
                return expander.reject(span, message, "remove one of them");
            }
            "list_mode(array_agg($value))"
        }
        _ => definition.body,
    };
    let body = expander.expr_with(body, span, &args, |expander, part| match part {
        Expr::Function(inner) if AGGREGATES.contains(&inner.name.to_string()) => {
            inherit_clauses(inner, call, list, expander)
        }
        _ => Ok(()),
    });
    body.map(Some)
}

enum Argument<'c> {
    Given(&'c Expr),
    Default(&'static str),
}

/// The argument of each parameter. `None` if the arguments do not fit.
fn bind<'c>(
    definition: &Macro,
    args: &'c [FunctionArg],
) -> Option<Vec<(&'static str, Argument<'c>)>> {
    let parameters: Vec<_> = definition.parameters().collect();
    let mut given = vec![None; parameters.len()];

    for (position, arg) in args.iter().enumerate() {
        let (index, value) = match arg {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => (position, value),
            FunctionArg::Named {
                name,
                arg: FunctionArgExpr::Expr(value),
                ..
            } => {
                let mut names = parameters.iter().map(|(name, _)| name);
                let index = names.position(|it| it.eq_ignore_ascii_case(&name.value))?;
                (index, value)
            }
            _ => return None,
        };
        if given.get_mut(index)?.replace(value).is_some() {
            return None;
        }
    }

    let bound = parameters.into_iter().zip(given);
    bound
        .map(|((name, default), value)| {
            let argument = value.map(Argument::Given);
            Some((name, argument.or(default.map(Argument::Default))?))
        })
        .collect()
}

pub(super) fn has_aggregate_clauses(call: &Function, list: &FunctionArgumentList) -> bool {
    call.over.is_some()
        || call.filter.is_some()
        || call.null_treatment.is_some()
        || !call.within_group.is_empty()
        || !list.clauses.is_empty()
        || list.duplicate_treatment.is_some()
}

/// Gives an aggregate in the body of a macro the `distinct`, `order by`, `filter` and `over` of its call.
fn inherit_clauses(
    inner: &mut Function,
    call: &Function,
    list: &FunctionArgumentList,
    expander: &mut Expander<'_>,
) -> Rewritten<()> {
    inner.over.clone_from(&call.over);
    inner.null_treatment = call.null_treatment;
    inner.within_group.clone_from(&call.within_group);
    if let FunctionArguments::List(own) = &mut inner.args {
        own.duplicate_treatment = list.duplicate_treatment;
        own.clauses.extend(list.clauses.iter().cloned());
    }

    if let Some(filter) = &call.filter {
        add_filter(inner, expander.duplicate(filter)?);
    }
    Ok(())
}

/// Restricts an aggregate to the rows for which a condition holds.
pub(super) fn add_filter(aggregate: &mut Function, condition: Expr) {
    let filter = match aggregate.filter.take() {
        Some(own) => Expr::BinaryOp {
            left: own,
            op: BinaryOperator::And,
            right: Box::new(condition),
        },
        None => condition,
    };
    aggregate.filter = Some(Box::new(filter));
}
