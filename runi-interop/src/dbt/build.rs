//! Builds resources in dependency order, because column types are inferred from upstream resources.

use super::compiled::needs_full_refresh;
use super::data_tests::GenericTest;
use super::project::{DbtProject, DbtResource, plain};
use super::report::{
    DbtFindings, DbtResourceKind, FindingEffect, ImportRejection, ProjectLocation,
};
use super::snapshots::Snapshot;
use super::sql::{ParsedQuery, Relation, TranslatedQuery, TranslationNote, concatenated_columns};
use super::{DbtDialect, PROJECT_FILE};
use crate::names::contract_name;
use crate::text::{one_line, prose};
use runi_model::contract::{Contract, ContractOwner, DuplicatePolicy, Field, OnFail, UniqueKey};
use runi_model::scalar::SemanticVersion;
use runi_model::schema::{Column, Schema};
use runi_model::sql::readable_name;
use runi_model::types::DataType;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum length of a chain of models.
const MAX_DEPTH: usize = 2000;

/// The settings that the import translates, or that do not affect the rows. Others are reported.
const TRANSLATED_SETTINGS: &[&str] = &[
    "check_cols",
    "column_types",
    "contract",
    "delimiter",
    "enabled",
    "error_if",
    "external_location",
    "fail_calc",
    "group",
    "hard_deletes",
    "incremental_strategy",
    "invalidate_hard_deletes",
    "materialized",
    "meta",
    "quote_columns",
    "severity",
    "strategy",
    "unique_key",
    "updated_at",
    "warn_if",
    "where",
];

/// Everything that is needed to write the files of a resource.
#[derive(Debug)]
pub(super) struct BuiltResource {
    pub(super) contract: Contract,
    /// Whether `contract` is written to a file. Otherwise the compiler infers it from the query.
    pub(super) has_contract: bool,
    /// The arguments of a `@source` for a table outside the workspace, without the contract. All
    /// other resources are read by name.
    pub(super) location: Option<String>,
    /// The absolute path of the file in `location`, which stays in the dbt project.
    pub(super) external_file: Option<String>,
    pub(super) mode: Option<&'static str>,
    /// The `by=` of `mode=replace`.
    pub(super) replaced_by: Vec<String>,
    /// The upstream resources, by index, with their view names in the scenario.
    pub(super) inputs: BTreeMap<usize, String>,
    pub(super) sql: Option<String>,
    /// The columns that the compiler can prove to be non-null.
    pub(super) never_null: BTreeSet<String>,
    /// The contents of the CSV file that the scenario reads from `data/`.
    pub(super) csv: Option<String>,
    pub(super) snapshot: Option<Snapshot>,
    /// The fields that queries read under another name, with that name.
    pub(super) renames: BTreeMap<String, String>,
    /// The columns that readers compute after the renames, each with its SQL.
    pub(super) computed: Vec<(Column, String)>,
    /// The indexes of the tests that became contract rules.
    pub(super) rules: Vec<usize>,
    /// Whether this is a test with `severity: warn`.
    pub(super) warns: bool,
}

impl BuiltResource {
    pub(super) fn new(resource: &DbtResource, schema: &Schema) -> Self {
        let contract = Contract {
            version: Some(SemanticVersion {
                major: 1,
                minor: 0,
                patch: 0,
            }),
            fields: schema
                .columns
                .iter()
                .map(|column| Field::new(&column.name, column.ty.clone()))
                .collect(),
            // The default would quarantine rows, and so change the totals.
            on_fail: OnFail::Fail,
            ..Contract::new(contract_name(&resource.id))
        };

        Self {
            contract,
            has_contract: matches!(
                resource.kind,
                DbtResourceKind::Seed | DbtResourceKind::Source | DbtResourceKind::Snapshot
            ),
            location: None,
            external_file: None,
            mode: None,
            replaced_by: Vec::new(),
            inputs: BTreeMap::new(),
            sql: None,
            never_null: schema
                .columns
                .iter()
                .filter(|column| !column.nullable)
                .map(|column| column.name.clone())
                .collect(),
            csv: None,
            snapshot: None,
            renames: BTreeMap::new(),
            computed: Vec::new(),
            rules: Vec::new(),
            warns: false,
        }
    }

    /// The columns that other models see.
    pub(super) fn schema(&self) -> Schema {
        let mut schema = self.contract.schema();
        for (column, field) in schema.columns.iter_mut().zip(&self.contract.fields) {
            column.nullable = field.rules.required != Some(None);
            if let Some(name) = self.renames.get(&column.name) {
                column.name.clone_from(name);
            }
        }

        let computed = self.computed.iter().map(|(column, _)| column.clone());
        schema.columns.extend(computed);
        schema
    }

    /// The name of the `@source` from which a scenario gets the view `view`.
    pub(super) fn source_name(&self, view: &str) -> String {
        if self.renames.is_empty() {
            view.to_owned()
        } else {
            format!("{view}_stored")
        }
    }

    /// Resolves a column name from dbt, which may differ in case, to the name of a field.
    pub(super) fn column(&self, name: &str) -> Option<String> {
        let name = name.trim_matches(['"', '`']);
        self.contract
            .field(name)
            .or_else(|| self.contract.field(&name.to_lowercase()))
            .map(|field| field.name.clone())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BuildState {
    Started,
    Done,
}

pub(super) struct ResourceBuilder<'p> {
    pub(super) project: &'p DbtProject,
    /// What the compiler has rejected in an earlier attempt, with the reasons.
    compiler_errors: &'p BTreeMap<usize, String>,
    pub(super) findings: DbtFindings,
    pub(super) states: BTreeMap<usize, BuildState>,
    pub(super) built: BTreeMap<usize, BuiltResource>,
    /// The resources that could not be translated. Those that are also in `built` are read from the
    /// warehouse.
    pub(super) rejected: BTreeMap<usize, ImportRejection>,
    /// The tests that could be rules, by the tested resource.
    pub(super) tests: BTreeMap<usize, Vec<GenericTest<'p>>>,
    depth: usize,
}

impl<'p> ResourceBuilder<'p> {
    pub(super) fn run(
        project: &'p DbtProject,
        compiler_errors: &'p BTreeMap<usize, String>,
        findings: DbtFindings,
    ) -> Self {
        let mut builder = Self {
            project,
            compiler_errors,
            findings,
            states: BTreeMap::new(),
            built: BTreeMap::new(),
            rejected: BTreeMap::new(),
            tests: project.generic_tests(),
            depth: 0,
        };

        // A source is only built if something reads it.
        let indexes = |wanted: fn(DbtResourceKind) -> bool| {
            let resources = project.resources.iter().enumerate();
            resources.filter_map(move |(index, resource)| wanted(resource.kind).then_some(index))
        };
        for index in
            indexes(|kind| !matches!(kind, DbtResourceKind::Source | DbtResourceKind::Test))
        {
            builder.build(index);
        }

        builder.add_references();
        for index in indexes(|kind| kind == DbtResourceKind::Test) {
            builder.build(index);
        }
        builder
    }

    fn build(&mut self, index: usize) {
        let resource = self.project.resources.get(index);
        let Some(resource) = resource.filter(|_| !self.states.contains_key(&index)) else {
            return;
        };

        self.states.insert(index, BuildState::Started);
        self.depth += 1;
        let translated = match self.compiler_errors.get(&index) {
            Some(reason) => Err(ImportRejection::new(&resource.location, reason)),
            None => self.resource(index, resource),
        };
        self.depth -= 1;
        self.states.insert(index, BuildState::Done);

        let built = match translated {
            Ok(built) => Some(built),
            Err(rejection) => self.fall_back(index, resource, rejection),
        };
        if let Some(mut built) = built {
            self.add_rules(index, &mut built);
            self.built.insert(index, built);
        }
    }

    /// Reports a resource that cannot be translated. If dbt has built its table, that becomes a
    /// source, so that the downstream models can still be imported.
    fn fall_back(
        &mut self,
        index: usize,
        resource: &DbtResource,
        rejection: ImportRejection,
    ) -> Option<BuiltResource> {
        let has_table =
            resource.kind != DbtResourceKind::Source && !resource.catalog_columns.is_empty();
        let source = has_table.then(|| self.warehouse_source(resource).ok());
        let source = source.flatten();

        let mut reported = rejection.clone();
        if source.is_some() {
            reported.reason += "; scenarios read the table that dbt builds instead";
        }
        self.findings.reject(&resource.subject(), &reported);
        self.rejected.insert(index, rejection);
        source
    }

    pub(super) fn report_change(
        &mut self,
        resource: &DbtResource,
        location: &ProjectLocation,
        reason: &str,
    ) {
        self.findings.add(
            FindingEffect::Changed,
            location,
            &resource.subject(),
            reason,
        );
    }

    fn resource(
        &mut self,
        index: usize,
        resource: &DbtResource,
    ) -> Result<BuiltResource, ImportRejection> {
        let mut built = match resource.kind {
            DbtResourceKind::Seed => self.seed(resource)?,
            DbtResourceKind::Source => self.source(resource)?,
            DbtResourceKind::Test => self.test(resource)?,
            _ => self.query(resource, &self.project.full_query(resource)?)?,
        };
        match resource.kind {
            DbtResourceKind::Model => self.materialize(index, resource, &mut built)?,
            DbtResourceKind::Snapshot => self.snapshot(resource, &mut built)?,
            _ => {}
        }

        self.describe(resource, &mut built);
        self.report_other_settings(resource);
        for (word, value) in self.project.frozen_values(&resource.node) {
            let reason = format!("its SQL depends on {value}, which is now a constant");
            self.report_change(resource, &resource.line_containing(word), &reason);
        }
        Ok(built)
    }

    pub(super) fn report_other_settings(&mut self, resource: &DbtResource) {
        let node = &resource.node;
        let is_empty =
            |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);

        let written = node.unrendered_config.iter();
        let written = written.filter(|(_, value)| !is_empty(value));
        let mut keys: BTreeSet<&str> = written.map(|(key, _)| key.as_str()).collect();
        keys.extend((!node.constraints.is_empty()).then_some("constraints"));

        // dbt shortens the long names of tests with an alias.
        if resource.kind == DbtResourceKind::Test {
            keys.remove("alias");
        }

        for key in keys {
            if !TRANSLATED_SETTINGS.contains(&key) {
                let location = resource.setting_location(&key.replace('-', "_"));
                self.findings.ignore(&location, key);
            }
        }
    }

    /// Translates `sql`, after building the resources that it reads.
    pub(super) fn query(
        &mut self,
        resource: &DbtResource,
        sql: &str,
    ) -> Result<BuiltResource, ImportRejection> {
        let project = self.project;
        let reject = |note: TranslationNote| {
            ImportRejection::new(&resource.line_containing(&note.near), note.reason)
        };
        let parsed = ParsedQuery::parse(sql, project.dialect).map_err(reject)?;

        let mut relations = BTreeMap::new();
        for name in parsed.table_names() {
            if let Some(index) = project.find_table(&name) {
                relations.insert(name, self.upstream_relation(resource, index)?);
            }
        }

        let mut translation = parsed.translate(&relations).map_err(reject)?;
        if resource.kind != DbtResourceKind::Test {
            self.make_storable(resource, &mut translation)?;
        }
        for remark in &translation.remarks {
            let location = resource.line_containing(&remark.near);
            self.report_change(resource, &location, &remark.reason);
        }

        Ok(BuiltResource {
            inputs: translation.inputs,
            sql: Some(translation.sql),
            ..BuiltResource::new(resource, &translation.schema)
        })
    }

    fn upstream_relation(
        &mut self,
        reader: &DbtResource,
        index: usize,
    ) -> Result<Relation, ImportRejection> {
        let upstream = self.project.resources.get(index);
        let Some(upstream) = upstream.filter(|upstream| !std::ptr::eq(*upstream, reader)) else {
            return Err(self.reads_itself(reader));
        };

        let location = reader.line_containing(&upstream.node.name);
        if self.depth > MAX_DEPTH || self.states.get(&index) == Some(&BuildState::Started) {
            let reason = format!("it is in a cycle with the {}", upstream.subject());
            return Err(ImportRejection::new(&location, reason));
        }

        self.build(index);
        let Some(built) = self.built.get(&index) else {
            let reason = format!("it needs the {}, which is not imported", upstream.subject());
            return Err(ImportRejection {
                is_inherited: true,
                ..ImportRejection::new(&location, reason)
            });
        };
        Ok(Relation {
            index,
            id: upstream.id.clone(),
            schema: built.schema(),
        })
    }

    fn reads_itself(&self, resource: &DbtResource) -> ImportRejection {
        if self.project.is_fully_refreshed(&resource.node) {
            let reason = "it reads its own table, even in a full refresh";
            ImportRejection::new(&resource.line_containing("this"), reason)
        } else {
            needs_full_refresh(resource)
        }
    }

    /// Gives untyped nulls the type that they have in the warehouse, and rejects columns that no
    /// dataset can store.
    fn make_storable(
        &mut self,
        resource: &DbtResource,
        translation: &mut TranslatedQuery,
    ) -> Result<(), ImportRejection> {
        let null_type = match self.project.dialect {
            DbtDialect::DuckDb | DbtDialect::BigQuery => DataType::Int64,
            DbtDialect::Postgres | DbtDialect::Snowflake => DataType::String,
        };

        let mut casts = Vec::new();
        for column in &mut translation.schema.columns {
            let name = &column.name;
            if column.ty == DataType::Null {
                casts.push(format!(
                    "cast(null as {null_type}) as {}",
                    readable_name(name)
                ));
                column.ty = null_type.clone();
            }
            if column.ty == DataType::Interval {
                return Err(ImportRejection::new(
                    &resource.line_containing(name),
                    "a dataset cannot store an interval; convert it with `extract(epoch from …)`",
                ));
            }
            if name.contains(['(', '.']) {
                let reason = format!("a column without an alias is now called `{name}`");
                self.report_change(resource, &resource.location, &reason);
            }
        }

        let mut stored = resource.catalog_columns.iter().map(|column| &column.name);
        let is_lowered = |name: &&String| {
            self.project.dialect != DbtDialect::Snowflake
                && self.project.dialect.stored_name(name) != **name
        };
        if let Some(name) = stored.find(is_lowered) {
            let reason = format!("its column names, such as `{name}`, are now in lower case");
            self.report_change(resource, &resource.line_containing(name), &reason);
        }

        if !casts.is_empty() {
            let (casts, query) = (casts.join(", "), &translation.sql);
            translation.sql = format!("select * replace ({casts}) from (\n{query}\n) as untyped");
        }
        Ok(())
    }

    fn materialize(
        &mut self,
        index: usize,
        resource: &DbtResource,
        built: &mut BuiltResource,
    ) -> Result<(), ImportRejection> {
        let node = &resource.node;
        let contract = node.setting("contract");
        if contract.is_some_and(|contract| contract.get("enforced") == Some(&Value::Bool(true))) {
            let declared: Option<BTreeSet<String>> =
                node.columns().map(|it| built.column(&it.name)).collect();
            let count = built.contract.fields.len();
            if declared.is_none_or(|names| !names.is_empty() && names.len() != count) {
                return Err(ImportRejection::new(
                    &resource.line_containing("contract"),
                    "its query does not have the columns of its enforced contract",
                ));
            }

            built.has_contract = true;
            let reason = "its contract has the types of its query, and none of its `constraints`";
            self.report_change(resource, &resource.line_containing("contract"), reason);
        }

        let location = resource.line_containing("materialized");
        match node.text_setting("materialized").unwrap_or("view") {
            "table" => {}
            kind @ ("view" | "ephemeral" | "materialized_view" | "dynamic_table") => {
                self.findings.add(
                    FindingEffect::Changed,
                    &ProjectLocation::new(PROJECT_FILE, 1),
                    &format!("`materialized: {kind}`"),
                    "such a model is now a file, which changes only when its scenario runs",
                );
            }
            "incremental" => {
                let default = match self.project.dialect {
                    DbtDialect::DuckDb | DbtDialect::Postgres => "delete+insert",
                    DbtDialect::BigQuery | DbtDialect::Snowflake => "merge",
                };
                let strategy = node.text_setting("incremental_strategy").unwrap_or(default);
                let upserts = matches!(strategy, "merge" | "delete+insert");
                let reason = match unique_key(resource, built)?.filter(|_| upserts) {
                    // The first run of dbt stores duplicates of a key, which an upsert cannot.
                    Some(columns)
                        if strategy != "merge"
                            || !self.is_tested_unique(index, built, &columns) =>
                    {
                        require(built, &columns);
                        (built.mode, built.replaced_by) = (Some("replace"), columns);
                        "each run computes all rows and replaces the stored ones with the same \
                         `unique_key`, which must not be null; `since=` in a source reads only new rows"
                    }
                    Some(columns) => {
                        make_incremental(built, "merge", columns);
                        "each run computes all rows and upserts them by `unique_key`, which must \
                         be unique and not null; `since=` in a source reads only new rows"
                    }
                    None => {
                        "each run replaces all rows, so rows that have left its inputs are lost; \
                         see `mode=append` and `since=`"
                    }
                };
                self.report_change(resource, &location, reason);
            }
            other => {
                let reason = format!(
                    "it is a Parquet file; what the materialization `{other}` does is not imported"
                );
                self.report_change(resource, &location, &reason);
            }
        }
        Ok(())
    }

    /// Adds the descriptions and the owner.
    fn describe(&self, resource: &DbtResource, built: &mut BuiltResource) {
        let node = &resource.node;
        built.contract.doc = prose(&node.description);
        for column in node.columns() {
            let name = built.column(&column.name);
            let mut fields = built.contract.fields.iter_mut();
            if let Some(field) = fields.find(|field| Some(&field.name) == name.as_ref()) {
                field.description = one_line(&column.description);
            }
        }

        let mut groups = self.project.manifest.groups.values();
        let group = groups.find(|group| Some(group.name.as_str()) == node.text_setting("group"));
        let owner = node
            .setting("meta")
            .and_then(|meta| meta.get("owner"))
            .or(node.meta.get("owner"))
            .or(group.map(|group| &group.owner));

        built.contract.owner = owner.map(|owner| {
            let part = |key: &str| {
                let part = owner.get(key).filter(|part| !part.is_null())?;
                Some(one_line(&plain(part)))
            };
            ContractOwner {
                name: part("name")
                    .or_else(|| part("email"))
                    .unwrap_or_else(|| one_line(&plain(owner))),
                contact: part("email"),
            }
        });

        let contract = &built.contract;
        let is_described = !contract.doc.is_empty()
            || contract.owner.is_some()
            || contract
                .fields
                .iter()
                .any(|field| !field.description.is_empty());
        built.has_contract |= is_described && resource.kind != DbtResourceKind::Test;
    }
}

/// The columns of `unique_key`. As in dbt, an empty value means that there is no key. A concatenation
/// of columns identifies the same rows as these columns.
pub(super) fn unique_key(
    resource: &DbtResource,
    built: &BuiltResource,
) -> Result<Option<Vec<String>>, ImportRejection> {
    let keys: Vec<String> = match resource.node.setting("unique_key") {
        Some(Value::String(key)) if !key.is_empty() => vec![key.clone()],
        Some(Value::Array(keys)) if !keys.is_empty() => keys.iter().map(plain).collect(),
        _ => return Ok(None),
    };

    let mut columns = Vec::new();
    for key in keys {
        let parts = || {
            concatenated_columns(&key)?
                .iter()
                .map(|name| built.column(name))
                .collect()
        };
        let found: Option<Vec<String>> = built.column(&key).map(|name| vec![name]).or_else(parts);
        columns.extend(found.ok_or_else(|| {
            let reason = format!("the key `{key}` is not a column; select it with an alias");
            ImportRejection::new(&resource.line_containing("unique_key"), reason)
        })?);
    }
    Ok(Some(columns))
}

fn require(built: &mut BuiltResource, columns: &[String]) {
    for field in &mut built.contract.fields {
        if columns.contains(&field.name) {
            field.rules.required = Some(None);
        }
    }
}

/// Gives the output a key, and a mode that keeps earlier rows.
pub(super) fn make_incremental(
    built: &mut BuiltResource,
    mode: &'static str,
    columns: Vec<String>,
) {
    // The `key=` of a sink cannot quote a name.
    built.has_contract |= columns.iter().any(|name| readable_name(name) != *name);

    require(built, &columns);
    built.contract.keys.push(UniqueKey {
        columns,
        primary: true,
        duplicates: DuplicatePolicy::RejectAll,
        order: None,
        on_fail: None,
    });
    built.mode = Some(mode);
}
