//! Contracts that the compiler derives from a sink: for its readers, for `key=`, and as the
//! starting point of a contract file.

use super::api::{ContractEntry, WorkspaceLookup};
use super::column::{TracedColumn, find, names, schema};
use super::ctx::CheckContext;
use super::interval::any_interval_glob;
use super::labels::PrivacyLabels;
use super::location::{ResolvedEndpoint, SinkMode};
use super::scenario::ScenarioChecker;
use super::sinks::check_sinks;
use super::sources::is_never_null;
use crate::ast::{FeatureFile, ScenarioDef, SinkRoute, SinkTag};
use runi_model::contract::{
    Classification, Contract, DuplicatePolicy, Field, Mask, OnFail, PrivacyLabel, UniqueKey,
};
use runi_model::diagnostics::names::{connector_argument, unknown_column};
use runi_model::ir::{ContractBinding, VALID_FROM, VALID_TO};
use runi_model::schema::Column;
use runi_model::sql::SqlEngine;
use runi_model::types::DataType;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A contract with these columns and this key. The compiler has proved the rest of it, and only the
/// scenario's own query can break the key, so a violation fails the run.
pub(super) fn contract_of_columns(name: String, columns: &[Column], key: &[String]) -> Contract {
    let field = |column: &Column| {
        let mut field = Field::new(column.name.clone(), column.ty.clone());
        field.rules.required = (!column.nullable).then_some(None);
        field
    };
    let key = (!key.is_empty()).then(|| UniqueKey {
        columns: key.to_vec(),
        primary: true,
        duplicates: DuplicatePolicy::RejectAll,
        order: None,
        on_fail: None,
    });

    Contract {
        fields: columns.iter().map(field).collect(),
        keys: key.into_iter().collect(),
        on_fail: OnFail::Fail,
        ..Contract::new(name)
    }
}

pub(super) fn contract_entry(path: &str, contract: Contract) -> ContractEntry {
    let hash = contract.hash();
    ContractEntry {
        binding: Arc::new(ContractBinding { contract, hash }),
        path: path.into(),
    }
}

/// The contract that enforces a sink's `key=`, unless the sink has its own (`declared`). `cols`
/// reach the sink.
pub(super) fn contract_of_key(
    ctx: &CheckContext<'_>,
    sink: &SinkTag,
    endpoint: &ResolvedEndpoint,
    declared: Option<&ContractEntry>,
    cols: Option<&[TracedColumn]>,
) -> Option<ContractEntry> {
    if endpoint.key.is_empty() {
        return None;
    }
    let span = ctx.span(sink.args.named("key").map_or(sink.range, |key| key.range));

    if sink.route == SinkRoute::Invalid {
        let message = "the quarantine has no key";
        ctx.emit(connector_argument(span, message, "remove `key=`"));
        return None;
    }
    if let Some(declared) = declared {
        let contract = &declared.binding.contract;
        let mut keys = contract.keys.iter();
        let names = [endpoint.key.clone(), contract_key(endpoint)];
        if !keys.any(|key| key.primary && names.contains(&key.columns)) {
            let message = format!("`key=` is not the key of `{}`", contract.name);
            let help = "remove `key=`, and declare the key in the contract with `@key(…)`";
            ctx.emit(connector_argument(span, message, help));
        }
        return None;
    }

    let cols = cols?;
    // The write mode reports a history that lacks the start of its versions.
    let is_history = endpoint.mode == SinkMode::History;
    let (key, unknown): (Vec<String>, Vec<String>) = contract_key(endpoint)
        .into_iter()
        .partition(|name| find(cols, name).is_some() || is_history && name == VALID_FROM);
    for name in &unknown {
        ctx.emit(unknown_column(span.clone(), name, "", &names(cols)));
    }

    // An empty key would cause a second error.
    let key = if key.is_empty() { unknown } else { key };
    let mut columns = schema(cols).columns;
    if let Some(start) = find(cols, VALID_FROM).filter(|_| is_history) {
        columns.retain(|column| column.name != VALID_TO);
        columns.push(Column {
            name: VALID_TO.to_owned(),
            ty: start.column.ty.clone(),
            nullable: true,
        });
    }

    let contract = contract_of_columns(sink.base_name(), &columns, &key);
    Some(contract_entry(ctx.path, contract))
}

/// The `@key` that a sink's `key=` stands for. In a history, it includes the start of a version.
pub(super) fn contract_key(endpoint: &ResolvedEndpoint) -> Vec<String> {
    let mut key = endpoint.key.clone();
    let has_start = key.iter().any(|name| name == VALID_FROM);
    if endpoint.mode == SinkMode::History && !key.is_empty() && !has_start {
        key.push(VALID_FROM.to_owned());
    }
    key
}

/// What the stored rows of a sink satisfy, given the contract that the sink checks.
///
/// A sink checks each batch before it applies masks. So a reader can neither rely on the rules of
/// masked fields, nor on keys that the write mode does not maintain across runs. Foreign keys are
/// left out, because the reader need not have the tables that they refer to.
pub(super) fn stored_contract(entry: ContractEntry, endpoint: &ResolvedEndpoint) -> ContractEntry {
    let written = &entry.binding.contract;
    let mask = |name: &str| written.field(name)?.sensitivity.mask.as_ref();
    let is_maintained = |key: &UniqueKey| {
        let mut masks = key.columns.iter().filter_map(|name| mask(name));
        is_unique_across_runs(key, endpoint) && masks.all(Mask::is_keyed)
    };

    let mut stored = written.clone();
    stored.references.clear();
    stored.keys.retain(is_maintained);
    stored.rules.retain(|rule| {
        let mut masked = written.fields.iter().filter(|field| is_masked(field));
        !masked.any(|field| rule.sql.contains(&field.name))
    });
    stored
        .freshness
        .take_if(|freshness| mask(&freshness.column).is_some());

    for field in &mut stored.fields {
        field.rules.unique.take_if(|key| !is_maintained(key));
        if let Some(mask) = mask(&field.name) {
            *field = masked_field(field, mask);
        }
    }

    // These fields still have a value in every row.
    let unchecked: BTreeSet<&String> = written
        .fields
        .iter()
        .map(|field| &field.name)
        .filter(|name| mask(name) != Some(&Mask::Null))
        .filter(|name| is_never_null(written, name) && !is_never_null(&stored, name))
        .collect();
    for field in &mut stored.fields {
        if unchecked.contains(&field.name) {
            field.rules.required = Some(Some(OnFail::Fail));
        }
    }

    if stored == *written {
        return entry;
    }
    contract_entry(&entry.path, stored)
}

fn is_masked(field: &Field) -> bool {
    field.sensitivity.mask.is_some()
}

/// Whether a key that holds in each batch also holds in the whole dataset.
fn is_unique_across_runs(key: &UniqueKey, endpoint: &ResolvedEndpoint) -> bool {
    let has_interval_files = endpoint
        .location
        .as_ref()
        .is_some_and(|location| any_interval_glob(&location.path) != location.path);
    let replaced_by = if endpoint.by.is_empty() {
        &endpoint.partition
    } else {
        &endpoint.by
    };

    !has_interval_files
        && match endpoint.mode {
            SinkMode::Overwrite => true,
            SinkMode::Merge | SinkMode::History => key.primary,
            SinkMode::Replace => {
                !replaced_by.is_empty() && replaced_by.iter().all(|by| key.columns.contains(by))
            }
            SinkMode::Append => false,
        }
}

/// A field after its mask. The mask clears `@pii`, but not `@access` and `@classification`, which
/// may protect what it leaves visible, such as which cells are null.
fn masked_field(field: &Field, mask: &Mask) -> Field {
    let is_text = mask.returns_text() || matches!(field.ty, DataType::Enum(_));
    let ty = if is_text {
        DataType::String
    } else {
        field.ty.clone()
    };

    let mut sensitivity = field.sensitivity.clone();
    sensitivity.mask = None;
    if sensitivity.access.is_empty() {
        sensitivity.pii = None;
    }

    Field {
        sensitivity,
        description: field.description.clone(),
        ..Field::new(field.name.clone(), ty)
    }
}

/// A contract that accepts the rows that reach the sink with this index, with their labels. It has
/// the name of the sink's contract, or else that of the sink. `None` if errors leave the columns
/// unknown.
pub(crate) fn generate_contract(
    path: &str,
    file: &FeatureFile,
    (scenario, at): (&ScenarioDef, usize),
    lookup: &dyn WorkspaceLookup,
    engine: &dyn SqlEngine,
) -> Option<Contract> {
    // Without its contract, the sink has all columns and shows all labels.
    let mut scenario = scenario.clone();
    let sink = scenario.sinks.get_mut(at)?;
    let declared = sink.args.text("contract").map(str::to_owned);
    let name = declared.unwrap_or_else(|| sink.base_name());
    sink.args
        .items
        .retain(|arg| arg.name.as_ref().is_none_or(|key| key.value != "contract"));

    let ctx = CheckContext::new(path, lookup, engine);
    let mut checker = ScenarioChecker::run(&ctx, file, &scenario, false, &|_| 0);
    let checked = check_sinks(&mut checker).sinks.into_iter().nth(at)?;
    let columns = checked.written_columns();
    if columns.is_empty() {
        return None;
    }

    let mut contract = Contract {
        on_fail: OnFail::default(),
        ..contract_of_columns(name, &columns, &contract_key(&checked.endpoint))
    };
    for (column, labels) in &checked.shown {
        protect(
            &mut contract,
            column,
            labels,
            checked.decided.contains(column),
        );
    }
    Some(contract)
}

/// Gives a field the labels of its values, and a mask if labels are not enough. `is_decided` tells
/// whether sensitive values decide which cells are null.
fn protect(contract: &mut Contract, column: &str, labels: &PrivacyLabels, is_decided: bool) {
    let mut categories = BTreeSet::new();
    let mut roles: Option<Vec<String>> = None;
    let mut level: Option<Classification> = None;
    let mut is_own_level = false;
    for label in labels.iter().flat_map(|value| &value.field.labels) {
        match label {
            PrivacyLabel::Pii(category) => {
                categories.insert(category.clone());
            }
            PrivacyLabel::Access(allowed) => roles
                .get_or_insert_with(|| allowed.clone())
                .retain(|role| allowed.contains(role)),
            PrivacyLabel::Classified { level: found, own } => {
                level = level.max(Some(*found));
                is_own_level |= *own;
            }
        }
    }

    if !is_own_level {
        contract.classification = contract.classification.max(level);
    }
    let mut fields = contract.fields.iter_mut();
    let Some(field) = fields.find(|field| field.name == column) else {
        return;
    };

    // A field has one category, and personal data needs roles that all of its sources allow.
    let needs_mask =
        categories.len() > 1 || roles.as_ref().map_or(!categories.is_empty(), Vec::is_empty);
    field.sensitivity.pii = categories.pop_first();
    field.sensitivity.access = roles.unwrap_or_default();
    field.sensitivity.classification = level.filter(|_| is_own_level);

    if needs_mask && field.ty == DataType::String && !is_decided {
        field.sensitivity.mask = Some(Mask::Redact);
    } else if needs_mask {
        field.sensitivity.mask = Some(Mask::Null);
        field.rules.required = None;
    }
}
