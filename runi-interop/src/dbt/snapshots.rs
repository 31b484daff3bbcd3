//! Converts [snapshots](https://docs.getdbt.com/docs/build/snapshots) to `mode=history`.
//!
//! Like dbt, the scenario compares its rows with the current versions, and writes only the changes.

use super::build::{BuiltResource, ResourceBuilder, make_incremental, unique_key};
use super::project::{DbtResource, plain};
use super::report::ImportRejection;
use runi_model::contract::Field;
use runi_model::schema::Column;
use runi_model::sql::readable_name;
use runi_model::types::{DataType, TimeUnit};
use serde_json::Value;

/// The column that marks a row which has left the source. It is not stored.
pub(super) const IS_DELETED: &str = "dbt_is_deleted";

const LOCAL_TIME: DataType = DataType::Timestamp {
    unit: TimeUnit::Microsecond,
    zone: None,
};

/// Decides when a row gets a new version. All names are quoted where SQL needs it.
#[derive(Debug)]
pub(super) struct Snapshot {
    /// The columns of the query.
    columns: Vec<String>,
    key: Vec<String>,
    /// When the version in `incoming` starts.
    start: String,
    /// The time of the run, with the type of `start`.
    now: String,
    /// The condition under which `incoming` differs from the version `stored`.
    is_changed: String,
    /// Whether a change can have a time that is not after the last one of its row: if the row returns
    /// after a deletion, or if its time does not decide whether it has changed.
    can_be_late: bool,
    pub(super) ends_deleted_rows: bool,
}

impl Snapshot {
    /// The query for the changes, given the names of the new rows and of the stored versions.
    pub(super) fn changes(&self, rows: &str, versions: &str) -> String {
        let Self {
            start,
            now,
            is_changed,
            ..
        } = self;
        let same_key = |other: &str| {
            let equalities = self
                .key
                .iter()
                .map(|it| format!("{other}.{it} = incoming.{it}"));
            equalities.collect::<Vec<_>>().join(" and ")
        };
        let key = self.key.join(", ");
        let mut lines = Vec::new();
        let mut start = start.clone();
        let mut joins = format!(
            "left join {versions} as stored on {} and stored.valid_to is null",
            same_key("stored")
        );

        // A late version would overwrite a stored one, or be superseded by it.
        if self.can_be_late {
            lines.push(format!(
                "with last_changes as (\n  select {key}, max(coalesce(valid_to, valid_from)) as dbt_changed_at \
                 from {versions} group by {key}\n)"
            ));
            joins += &format!("\nleft join last_changes on {}", same_key("last_changes"));
            start = format!(
                "case when {start} <= last_changes.dbt_changed_at then {now} else {start} end"
            );
        }

        let flag = if self.ends_deleted_rows {
            format!(" false as {IS_DELETED},")
        } else {
            String::new()
        };
        lines.extend([
            format!("select incoming.*,{flag}\n  {start} as valid_from"),
            format!("from {rows} as incoming"),
            joins,
            format!("where stored.valid_from is null or {is_changed}"),
        ]);

        if self.ends_deleted_rows {
            let is_present = format!(
                "exists (select 1 from {rows} as incoming where {})",
                same_key("stored")
            );
            lines.extend([
                "union all".to_owned(),
                format!("select {}, true, {now}", self.columns.join(", ")),
                format!("from {versions} as stored"),
                format!("where valid_to is null and not {is_present}"),
            ]);
        }
        lines.join("\n")
    }
}

impl ResourceBuilder<'_> {
    pub(super) fn snapshot(
        &mut self,
        resource: &DbtResource,
        built: &mut BuiltResource,
    ) -> Result<(), ImportRejection> {
        let node = &resource.node;
        let reject = |reason: &str| ImportRejection::new(&resource.location, reason);
        let mut key =
            unique_key(resource, built)?.ok_or_else(|| reject("`unique_key` is missing"))?;
        if node.setting("dbt_valid_to_current").is_some() {
            return Err(reject(
                "with `dbt_valid_to_current`, its readers do not expect a null `dbt_valid_to`; remove \
                 that setting",
            ));
        }

        let (start, ty) = version_start(resource, built)?;
        let is_changed = match node.text_setting("strategy") {
            Some("timestamp") => {
                format!("{start} > {}", start.replacen("incoming.", "stored.", 1))
            }
            Some("check") => has_other_values(resource, built)?,
            _ => {
                return Err(reject(
                    "only the strategies `timestamp` and `check` can be imported",
                ));
            }
        };

        let hard_deletes = node.text_setting("hard_deletes");
        let ends_deleted_rows = hard_deletes.is_some_and(|it| it != "ignore")
            || node.setting("invalidate_hard_deletes") == Some(&Value::Bool(true));
        if hard_deletes == Some("new_record") {
            let reason = "a deleted row ends its version, and gets no record with `dbt_is_deleted`";
            self.report_change(resource, &resource.line_containing("hard_deletes"), reason);
        }
        let reason = "its history starts empty; it stores `valid_from` and `valid_to`, from which \
             its readers compute the columns of dbt";
        self.report_change(resource, &resource.location, reason);

        let fields = built.contract.fields.iter();
        built.snapshot = Some(Snapshot {
            columns: fields.map(|field| readable_name(&field.name)).collect(),
            key: key.iter().map(|name| readable_name(name)).collect(),
            now: match ty {
                DataType::Timestamp { zone: Some(_), .. } => "now()".to_owned(),
                _ => "cast(now() as timestamp)".to_owned(),
            },
            start,
            is_changed,
            can_be_late: node.setting("updated_at").is_some()
                && (ends_deleted_rows || node.text_setting("strategy") == Some("check")),
            ends_deleted_rows,
        });

        for name in ["valid_from", "valid_to"] {
            built.contract.fields.push(Field::new(name, ty.clone()));
            built.renames.insert(name.to_owned(), format!("dbt_{name}"));
        }
        built.computed = metadata_columns(&key, ty);
        key.push("valid_from".to_owned());
        make_incremental(built, "history", key);
        Ok(())
    }
}

/// The SQL and the type of `valid_from`.
fn version_start(
    resource: &DbtResource,
    built: &BuiltResource,
) -> Result<(String, DataType), ImportRejection> {
    let node = &resource.node;
    let name = node.text_setting("updated_at");
    if name.is_none() && node.text_setting("strategy") != Some("timestamp") {
        return Ok(("cast(now() as timestamp)".to_owned(), LOCAL_TIME));
    }

    let field = name.and_then(|name| built.contract.field(&built.column(name)?));
    let field = field.ok_or_else(|| {
        ImportRejection::new(
            &resource.location,
            "`updated_at` is not the name of a column",
        )
    })?;
    let column = format!("incoming.{}", readable_name(&field.name));
    Ok(match &field.ty {
        DataType::Timestamp { .. } => (column, field.ty.clone()),
        _ => (format!("cast({column} as timestamp)"), LOCAL_TIME),
    })
}

/// The condition of the `check` strategy.
fn has_other_values(
    resource: &DbtResource,
    built: &BuiltResource,
) -> Result<String, ImportRejection> {
    let fields = &built.contract.fields;
    let names: Vec<String> = match resource.node.setting("check_cols") {
        Some(Value::Array(names)) if !names.is_empty() => names.iter().map(plain).collect(),
        _ => fields.iter().map(|field| field.name.clone()).collect(),
    };

    let mut differences = Vec::new();
    for name in names {
        let field = built.column(&name).and_then(|it| built.contract.field(&it));
        let field = field.ok_or_else(|| {
            let reason =
                format!("`{name}` in `check_cols` is not a column; select it with an alias");
            ImportRejection::new(&resource.line_containing("check_cols"), reason)
        })?;

        let cast = if field.ty == DataType::Json {
            "::string"
        } else {
            ""
        };
        let column = readable_name(&field.name) + cast;
        differences.push(format!(
            "incoming.{column} is distinct from stored.{column}"
        ));
    }
    Ok(differences.join("\n  or "))
}

/// The metadata that dbt derives from the key and the start of a version.
fn metadata_columns(key: &[String], time: DataType) -> Vec<(Column, String)> {
    let names = key.iter().map(|name| readable_name(name));
    let parts: Vec<String> = names
        .chain(["dbt_valid_from".to_owned()])
        .map(|name| format!("cast({name} as string)"))
        .collect();

    let column = |name: &str, ty| Column {
        name: name.to_owned(),
        ty,
        nullable: true,
    };
    vec![
        (
            column("dbt_scd_id", DataType::String),
            format!("md5({})", parts.join(" || '|' || ")),
        ),
        (column("dbt_updated_at", time), "dbt_valid_from".to_owned()),
    ]
}
