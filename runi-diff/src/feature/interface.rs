//! Compares the signatures and bodies of reusable steps.

use super::body::{self, BodyContext};
use super::sql::{SqlSchemas, ViewSchemas};
use super::{FeatureComparison, FeatureSet, LocatedItem, verification};
use crate::change::{ChangedItem, ItemChange, ItemKind};
use crate::contract::compare_numbers;
use crate::text::code_or_unset;
use runi_lang::ast::{ParamType, Spanned, StepDef, StepParam};
use runi_lang::check::{StepShape, step_entry};
use runi_model::compatibility::rules::{
    I001, I002, I003, I004, I005, I006, I007, I008, I009, I010, I011, I012, I013, I014, I015, I016,
};
use runi_model::compatibility::{CompatibilityRule, CompatibilityVerdict};
use runi_model::schema::{Column, Schema};
use runi_model::sql::{SqlBinding, SqlBindings, SqlEngine};
use runi_model::types::DataType;
use std::collections::BTreeMap;

/// The identity of a reusable step.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct StepIdentity {
    name: String,
    version: Option<u32>,
    domain: Option<String>,
}

impl StepIdentity {
    fn new(def: &StepDef) -> Self {
        Self {
            name: def.name.value.clone(),
            version: def.version.as_ref().map(|version| version.value),
            domain: def
                .module
                .domain
                .as_ref()
                .map(|domain| domain.value.clone()),
        }
    }
}

pub(super) fn compare(
    before: &FeatureSet<'_>,
    after: &FeatureSet<'_>,
    engine: &dyn SqlEngine,
) -> Vec<ItemChange> {
    let (old_steps, mut new_steps) = (steps(before), steps(after));
    let mut changes = Vec::new();
    let comparison = |def: &StepDef, paths| {
        FeatureComparison::new(
            engine,
            ChangedItem {
                kind: ItemKind::Step,
                name: def.display_name(),
            },
            paths,
        )
    };

    let mut unmatched = Vec::new();
    for (key, old) in &old_steps {
        let Some(new) = new_steps.remove(key) else {
            unmatched.push((key, old));
            continue;
        };
        let mut cx = comparison(new.value, [old.path, new.path]);
        definitions(&mut cx, old.value, new.value);
        changes.append(&mut cx.changes);
    }

    for (key, old) in unmatched {
        // If exactly one other domain has a new step with this name and version, the step moved
        // there.
        let mut candidates = new_steps
            .keys()
            .filter(|other| (&other.name, other.version) == (&key.name, key.version))
            .cloned();
        let moved = candidates.next().filter(|_| candidates.next().is_none());
        let old_name = old.value.name.range;
        match moved.and_then(|new_key| new_steps.remove_entry(&new_key)) {
            Some((new_key, new)) => {
                let mut cx = comparison(new.value, [old.path, new.path]);
                let before = code_or_unset(key.domain.as_ref());
                let after = code_or_unset(new_key.domain.as_ref());
                cx.report(
                    &I015,
                    "",
                    format!("the domain is now {after}, was {before}"),
                    Some(old_name),
                    Some(new.value.name.range),
                );
                definitions(&mut cx, old.value, new.value);
                changes.append(&mut cx.changes);
            }
            None => {
                let mut cx = comparison(old.value, [old.path, ""]);
                cx.report(
                    &I002,
                    "",
                    format!("the step `{}` was removed", cx.item.name),
                    Some(old_name),
                    None,
                );
                changes.append(&mut cx.changes);
            }
        }
    }

    for (key, new) in &new_steps {
        let mut cx = comparison(new.value, ["", new.path]);
        let has_other_version = old_steps
            .keys()
            .any(|other| other.name == key.name && other.domain == key.domain);
        let (rule, suffix) = if has_other_version {
            (&I016, " as another version")
        } else {
            (&I001, "")
        };
        cx.report(
            rule,
            "",
            format!("the step `{}` was added{suffix}", cx.item.name),
            None,
            Some(new.value.name.range),
        );
        changes.append(&mut cx.changes);
    }

    changes
}

fn definitions(cx: &mut FeatureComparison<'_>, old: &StepDef, new: &StepDef) {
    super::accepts(cx, &old.accepted, &new.accepted);
    signature(cx, old, new);
    bodies(cx, old, new);
}

fn steps<'a>(features: &FeatureSet<'a>) -> BTreeMap<StepIdentity, LocatedItem<'a, StepDef>> {
    features
        .steps
        .iter()
        .map(|(path, value)| {
            (
                StepIdentity::new(value),
                LocatedItem {
                    path,
                    value: *value,
                },
            )
        })
        .collect()
}

fn signature(cx: &mut FeatureComparison<'_>, old: &StepDef, new: &StepDef) {
    for param in &old.params {
        match new
            .params
            .iter()
            .find(|other| other.name.value == param.name.value)
        {
            Some(new_param) => parameter(cx, param, new_param),
            None => {
                let name = &param.name.value;
                cx.report(
                    &I005,
                    name,
                    format!("the parameter `{name}` was removed"),
                    Some(param.name.range),
                    None,
                );
            }
        }
    }

    for param in new.params.iter().filter(|param| {
        !old.params
            .iter()
            .any(|other| other.name.value == param.name.value)
    }) {
        let name = &param.name.value;
        let (rule, suffix) = match &param.default {
            Some(default) => (&I003, format!("with the default `{}`", default.value)),
            None => (&I004, "without a default".to_owned()),
        };
        cx.report(
            rule,
            name,
            format!("the parameter `{name}` was added, {suffix}"),
            None,
            Some(param.name.range),
        );
    }

    columns(cx, &old.needs, &new.needs, "needs", [&I008, &I009, &I010]);
    columns(cx, &old.gives, &new.gives, "gives", [&I011, &I012, &I013]);

    let shape = |def: &StepDef| step_entry("", def).shape;
    if shape(old) != shape(new) {
        let word = |shape| {
            if shape == StepShape::Set {
                "a `select`"
            } else {
                "row-level"
            }
        };
        let message = format!(
            "the step is now {}, was {}",
            word(shape(new)),
            word(shape(old))
        );
        cx.report(
            &I014,
            "",
            message,
            Some(old.name.range),
            Some(new.name.range),
        );
    }
}

fn parameter(cx: &mut FeatureComparison<'_>, old: &StepParam, new: &StepParam) {
    let name = &new.name.value;
    let (before, after) = (Some(old.name.range), Some(new.name.range));
    if old.ty.value != new.ty.value {
        let message = format!(
            "the parameter `{name}` is now `{}`, was `{}`",
            new.ty.value, old.ty.value
        );
        cx.report(&I006, name, message, Some(old.ty.range), Some(new.ty.range));
    }

    match (
        old.default.as_ref().map(|default| &default.value),
        new.default.as_ref().map(|default| &default.value),
    ) {
        (Some(old_default), Some(new_default)) => {
            if old_default != new_default
                && !is_same_number(old_default, new_default, &old.ty.value, &new.ty.value)
            {
                cx.report(
                    &I007,
                    name,
                    format!("the default of `{name}` is now `{new_default}`, was `{old_default}`"),
                    before,
                    after,
                );
            }
        }
        (Some(default), None) => {
            let message = format!("the parameter `{name}` no longer has the default `{default}`");
            let change = cx.report(&I007, name, message, before, after);
            (change.consumer, change.producer) = (
                CompatibilityVerdict::Compatible,
                CompatibilityVerdict::Breaking,
            );
        }
        (None, Some(default)) => {
            cx.report(
                &I003,
                name,
                format!("the parameter `{name}` now has the default `{default}`"),
                before,
                after,
            );
        }
        (None, None) => {}
    }
}

/// Whether two defaults are the same number, if the parameter is numeric in both versions.
fn is_same_number(old: &str, new: &str, was: &ParamType, is: &ParamType) -> bool {
    let numeric = |ty: &ParamType| matches!(ty, ParamType::Value(ty) if ty.is_numeric());
    numeric(was) && numeric(is) && compare_numbers(old, new).is_some_and(std::cmp::Ordering::is_eq)
}

type SignatureColumns = [(Spanned<String>, Spanned<DataType>)];

fn columns(
    cx: &mut FeatureComparison<'_>,
    old: &SignatureColumns,
    new: &SignatureColumns,
    verb: &str,
    [added, removed, retyped]: [&'static CompatibilityRule; 3],
) {
    for (name, old_type) in old {
        let before = Some(name.range.cover(old_type.range));
        match new.iter().find(|(other, _)| other.value == name.value) {
            None => {
                cx.report(
                    removed,
                    &name.value,
                    format!("the step no longer {verb} `{}`", name.value),
                    before,
                    None,
                );
            }
            Some((new_name, new_type)) if !new_type.value.is_equivalent(&old_type.value) => {
                let message = format!(
                    "the step now {verb} `{}` as `{}`, was `{}`",
                    name.value, new_type.value, old_type.value
                );
                cx.report(
                    retyped,
                    &name.value,
                    message,
                    before,
                    Some(new_name.range.cover(new_type.range)),
                );
            }
            Some(_) => {}
        }
    }

    for (name, ty) in new
        .iter()
        .filter(|(name, _)| !old.iter().any(|(other, _)| other.value == name.value))
    {
        let message = format!("the step now {verb} `{} {}`", name.value, ty.value);
        cx.report(
            added,
            &name.value,
            message,
            None,
            Some(name.range.cover(ty.range)),
        );
    }
}

/// Compares bodies with the schema of the signature. Each parameter is a column that may have any
/// value of its type, so bodies that are equivalent here are equivalent for every use of the step.
fn bodies(cx: &mut FeatureComparison<'_>, old: &StepDef, new: &StepDef) {
    let ((old_input, mut bindings), (new_input, new_bindings)) = (input_of(old), input_of(new));
    for binding in new_bindings {
        if !bindings.iter().any(|(name, _)| *name == binding.0) {
            bindings.push(binding);
        }
    }

    let output = |def: &StepDef| Schema {
        columns: def
            .gives
            .iter()
            .map(|(name, ty)| column(&name.value, &ty.value))
            .collect(),
    };
    // The columns of a table parameter are in its contract, which is not available here.
    let has_tables = |def: &StepDef| {
        def.params
            .iter()
            .any(|param| matches!(param.ty.value, ParamType::Table(_)))
    };
    let views = |def: &StepDef, input: &Schema| -> Option<ViewSchemas> {
        (!has_tables(def)).then(|| vec![("input".to_owned(), input.clone())])
    };

    let context = BodyContext {
        views: [views(old, &old_input), views(new, &new_input)],
        input: SqlSchemas {
            before: Some(old_input),
            after: Some(new_input),
            bindings: bindings.clone(),
        },
        output: SqlSchemas {
            before: Some(output(old)),
            after: Some(output(new)),
            bindings,
        },
    };

    body::compare(cx, "", &old.body, &new.body, &context);
    body::on_fail(
        cx,
        "",
        (old.on_fail.as_ref(), old.name.range),
        (new.on_fail.as_ref(), new.name.range),
    );
    verification::examples(cx, &old.examples, &new.examples);
}

fn column(name: &str, ty: &DataType) -> Column {
    Column {
        name: name.to_owned(),
        ty: ty.clone(),
        nullable: true,
    }
}

/// The columns that a body can use, and the bindings of its parameters.
fn input_of(def: &StepDef) -> (Schema, SqlBindings) {
    let mut columns: Vec<Column> = Vec::new();
    let mut bindings = SqlBindings::new();
    for param in &def.params {
        let name = format!("${}", param.name.value);
        let binding = match &param.ty.value {
            ParamType::Value(ty) | ParamType::Column(ty) => {
                columns.push(column(&name, ty));
                SqlBinding::Column(name)
            }
            ParamType::Table(_) => SqlBinding::Table(name),
        };
        bindings.push((param.name.value.clone(), binding));
    }
    columns.extend(
        def.needs
            .iter()
            .map(|(name, ty)| column(&name.value, &ty.value)),
    );
    (Schema { columns }, bindings)
}
