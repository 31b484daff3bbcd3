//! Builds resources in dependency order, because column types are inferred from upstream resources.

use super::jinja::{JinjaRenderer, TemplateEffects};
use super::project::{
    ConfigValue, DbtProject, DbtResource, ResourceConfig, items, plain, set, text,
};
use super::report::{
    DbtFindings, DbtResourceKind, FindingEffect, ImportRejection, ProjectLocation,
};
use super::sql;
use crate::names::contract_name;
use crate::text::{one_line, prose};
use runi_model::contract::{Contract, ContractOwner, DuplicatePolicy, Field, OnFail, UniqueKey};
use runi_model::scalar::SemanticVersion;
use runi_model::schema::Schema;
use runi_model::sql::readable_name;
use runi_model::types::DataType;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum length of a chain of models.
const MAX_DEPTH: usize = 2000;

/// Everything that is needed to write the files of a resource.
#[derive(Debug)]
pub(super) struct BuiltResource {
    pub(super) contract: Contract,
    /// Whether `contract` is written to a file. Otherwise the compiler infers it from the query.
    pub(super) has_contract: bool,
    /// The arguments of a `@source` for a table outside the workspace, without the contract. All
    /// other resources are read by name.
    pub(super) location: Option<String>,
    pub(super) mode: Option<&'static str>,
    /// The upstream resources, by index, with their view names in the scenario.
    pub(super) inputs: BTreeMap<usize, String>,
    pub(super) sql: Option<String>,
    /// The columns that the compiler can prove to be non-null.
    pub(super) never_null: BTreeSet<String>,
    /// The contents of the CSV file that the scenario reads from `data/`.
    pub(super) csv: Option<String>,
    /// For a snapshot, the SQL expression for `valid_from`.
    pub(super) valid_from: Option<String>,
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
            mode: None,
            inputs: BTreeMap::new(),
            sql: None,
            never_null: schema
                .columns
                .iter()
                .filter(|column| !column.nullable)
                .map(|column| column.name.clone())
                .collect(),
            csv: None,
            valid_from: None,
            rules: Vec::new(),
            warns: false,
        }
    }

    /// The columns that other models see.
    pub(super) fn schema(&self) -> Schema {
        let mut schema = self.contract.schema();
        for (column, field) in schema.columns.iter_mut().zip(&self.contract.fields) {
            column.nullable = field.rules.required != Some(None);
            if self.valid_from.is_some()
                && matches!(column.name.as_str(), "valid_from" | "valid_to")
            {
                column.name.insert_str(0, "dbt_");
            }
        }
        schema
    }

    /// Resolves a column name from dbt, which may differ in case, to the name of a field.
    pub(super) fn column(&self, name: &str) -> Option<String> {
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
    Disabled,
}

pub(super) struct ResourceBuilder<'p> {
    pub(super) project: &'p DbtProject,
    pub(super) jinja: JinjaRenderer,
    pub(super) findings: DbtFindings,
    pub(super) states: BTreeMap<usize, BuildState>,
    pub(super) built: BTreeMap<usize, BuiltResource>,
    /// The generic tests of each resource.
    pub(super) tests: BTreeMap<usize, Vec<usize>>,
    /// The contents of `target/catalog.json`, where dbt records the columns of sources.
    pub(super) catalog: Value,
    depth: usize,
}

impl<'p> ResourceBuilder<'p> {
    pub(super) fn run(project: &'p DbtProject, findings: DbtFindings) -> Self {
        let mut tests = BTreeMap::<usize, Vec<usize>>::new();
        for (index, resource) in project.resources.iter().enumerate() {
            if let Some(generic) = &resource.generic {
                tests.entry(generic.target).or_default().push(index);
            }
        }

        let catalog = project
            .files
            .text("target/catalog.json")
            .ok()
            .and_then(|text| serde_json::from_str(&text).ok())
            .unwrap_or_default();

        let (states, built) = Default::default();
        let mut builder = Self {
            project,
            jinja: JinjaRenderer::new(project),
            findings,
            states,
            built,
            tests,
            catalog,
            depth: 0,
        };

        let (tests, others): (Vec<_>, Vec<_>) = project
            .resources
            .iter()
            .enumerate()
            .partition(|(_, resource)| resource.kind == DbtResourceKind::Test);
        for (index, _) in others {
            builder.build(index);
        }
        for (index, _) in tests {
            builder.add_reference(index);
            builder.build(index);
        }

        builder
    }

    fn build(&mut self, index: usize) {
        let Some(resource) = self
            .project
            .resources
            .get(index)
            .filter(|_| !self.states.contains_key(&index))
        else {
            return;
        };

        self.states.insert(index, BuildState::Started);
        self.depth += 1;
        let built = self.resource(index, resource);
        self.depth -= 1;

        self.states.insert(
            index,
            if matches!(built, Ok(None)) {
                BuildState::Disabled
            } else {
                BuildState::Done
            },
        );

        match built {
            Ok(Some(mut built)) => {
                self.add_rules(index, &mut built);
                self.jinja.define(index, built.schema());
                self.built.insert(index, built);
            }
            Ok(None) => self.findings.add(
                FindingEffect::Ignored,
                &resource.location,
                &resource.subject(),
                "it is disabled",
            ),
            Err(rejection) => self.findings.reject(&resource.subject(), &rejection),
        }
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

    /// Removes a setting and renders it. Settings that are never taken are reported as ignored.
    pub(super) fn take_setting(
        &mut self,
        index: usize,
        config: &mut ResourceConfig,
        key: &str,
    ) -> Result<Option<String>, ImportRejection> {
        let Some(setting) = config
            .remove(key)
            .filter(|setting| !setting.value.is_null())
        else {
            return Ok(None);
        };
        self.text(index, &setting.location, &plain(&setting.value))
            .map(Some)
    }

    pub(super) fn text(
        &mut self,
        index: usize,
        location: &ProjectLocation,
        template: &str,
    ) -> Result<String, ImportRejection> {
        let (text, effects) = self.jinja.render(index, location, template);
        let text = text?;
        self.report_values(&effects, |_| location.clone());
        Ok(text)
    }

    fn report_values(
        &mut self,
        effects: &TemplateEffects,
        location: impl Fn(&str) -> ProjectLocation,
    ) {
        // The macro `generate_surrogate_key` reads this variable, and its value must never change.
        for name in effects
            .variables
            .iter()
            .filter(|name| *name != "surrogate_key_treat_nulls_as_empty_strings")
        {
            self.findings.add(
                FindingEffect::Changed,
                &location(name),
                &format!("`var('{name}')`"),
                "its value at the import is now a constant",
            );
        }

        if effects.asks_for_target {
            let reason = format!(
                "it is now always `{}`, and has only a `name` and a `type`",
                self.project.library.target
            );
            self.findings.add(
                FindingEffect::Changed,
                &location("target"),
                "`target`",
                &reason,
            );
        }

        for name in &effects.defaults {
            self.findings.add(
                FindingEffect::Changed,
                &location(name),
                &format!("`env_var('{name}')`"),
                "its default is now a constant",
            );
        }
    }

    pub(super) fn is_enabled(
        &mut self,
        index: usize,
        config: &mut ResourceConfig,
    ) -> Result<bool, ImportRejection> {
        Ok(self
            .take_setting(index, config, "enabled")?
            .is_none_or(|enabled| !enabled.trim().eq_ignore_ascii_case("false")))
    }

    /// Builds a resource. Returns `None` if it is disabled.
    fn resource(
        &mut self,
        index: usize,
        resource: &DbtResource,
    ) -> Result<Option<BuiltResource>, ImportRejection> {
        let mut config = resource.config.clone();
        let code = match &resource.generic {
            Some(generic) => generic.code(config.remove("where")),
            None => resource.code.clone(),
        };
        let (_, effects) = self.jinja.render(index, &resource.location, &code);
        for (key, value) in effects.config {
            set(&mut config, &key, value, resource.line_containing(&key));
        }

        let tests_disabled = resource.kind == DbtResourceKind::Test
            && effects
                .reads
                .iter()
                .any(|read| self.states.get(read) == Some(&BuildState::Disabled));
        if tests_disabled || !self.is_enabled(index, &mut config)? {
            return Ok(None);
        }

        let mut built = match resource.kind {
            DbtResourceKind::Seed => self.seed(index, resource, &mut config)?,
            DbtResourceKind::Source => self.source(index, resource, &mut config)?,
            _ if resource.location.file.ends_with(".py") => {
                return Err(ImportRejection::new(
                    &resource.location,
                    "it is written in Python",
                ));
            }
            _ => self.query(index, resource, &code)?,
        };
        match resource.kind {
            DbtResourceKind::Model => self.materialize(index, resource, &mut config, &mut built)?,
            DbtResourceKind::Snapshot => self.snapshot(index, resource, &mut config, &mut built)?,
            DbtResourceKind::Test => {
                built.warns = self.test_settings(index, resource, &mut config)?
            }
            _ => {}
        }

        self.describe(index, resource, &mut config, &mut built);
        for (key, setting) in &config {
            self.findings.ignore(&setting.location, key);
        }
        Ok(Some(built))
    }

    /// Renders a template, building the resources that it references. A failed rendering is retried
    /// once they are built, because the template may need their columns.
    fn render(
        &mut self,
        index: usize,
        resource: &DbtResource,
        code: &str,
    ) -> Result<(String, TemplateEffects), ImportRejection> {
        loop {
            let (sql, effects) = self.jinja.render(index, &resource.location, code);
            let is_new = effects
                .reads
                .iter()
                .any(|read| !self.states.contains_key(read));

            for read in &effects.reads {
                let Some(other) = self.project.resources.get(*read) else {
                    continue;
                };
                let location =
                    resource.line_containing(other.name.rsplit('.').next().unwrap_or_default());
                if self.depth > MAX_DEPTH || self.states.get(read) == Some(&BuildState::Started) {
                    return Err(ImportRejection::new(
                        &location,
                        format!("it is in a cycle with the {}", other.subject()),
                    ));
                }
                self.build(*read);
                if !self.built.contains_key(read) {
                    return Err(ImportRejection::new(
                        &location,
                        format!("it needs the {}, which is not imported", other.subject()),
                    ));
                }
            }

            if sql.is_ok() || !is_new {
                return Ok((sql?, effects));
            }
        }
    }

    fn query(
        &mut self,
        index: usize,
        resource: &DbtResource,
        code: &str,
    ) -> Result<BuiltResource, ImportRejection> {
        let (sql, effects) = self.render(index, resource, code)?;
        let project = self.project;
        let ids: BTreeMap<&str, usize> = effects
            .reads
            .iter()
            .filter_map(|read| Some((project.resources.get(*read)?.id.as_str(), *read)))
            .collect();
        let relations = ids
            .iter()
            .filter_map(|(id, read)| Some(((*id).to_owned(), self.built.get(read)?.schema())))
            .collect();

        let translation = sql::translate(&sql, project.dialect, &relations);
        let translation = translation.map_err(|remark| {
            ImportRejection::new(&resource.line_containing(&remark.near), remark.reason)
        })?;

        for remark in &translation.remarks {
            self.report_change(
                resource,
                &resource.line_containing(&remark.near),
                &remark.reason,
            );
        }
        self.report_values(&effects, |name| resource.line_containing(name));
        if effects.asks_if_incremental {
            let reason = "`is_incremental()` is false, so each run is like dbt's first one, with \
                 its filters and limits; `since=` in a source reads only new rows";
            self.report_change(
                resource,
                &resource.line_containing("is_incremental"),
                reason,
            );
        }

        for column in translation
            .schema
            .columns
            .iter()
            .filter(|_| resource.kind != DbtResourceKind::Test)
        {
            if matches!(column.ty, DataType::Null | DataType::Interval) {
                let reason = format!(
                    "a dataset cannot store `{}`, whose type is `{}`; cast it",
                    column.name, column.ty
                );
                return Err(ImportRejection::new(
                    &resource.line_containing(&column.name),
                    reason,
                ));
            }
            if column.name.contains(['(', '.']) {
                self.report_change(
                    resource,
                    &resource.location,
                    &format!("a column without an alias is now called `{}`", column.name),
                );
            }
        }

        let inputs = translation
            .inputs
            .into_iter()
            .filter_map(|(id, view)| Some((*ids.get(id.as_str())?, view)))
            .collect();
        Ok(BuiltResource {
            inputs,
            sql: Some(translation.sql),
            ..BuiltResource::new(resource, &translation.schema)
        })
    }

    fn materialize(
        &mut self,
        index: usize,
        resource: &DbtResource,
        config: &mut ResourceConfig,
        built: &mut BuiltResource,
    ) -> Result<(), ImportRejection> {
        let contract = config.remove("contract");
        if let Some(setting) = contract.filter(|setting| is_enforced(&setting.value)) {
            built.has_contract = true;
            let reason = "its contract has the types of its query, and none of its `constraints`";
            self.report_change(resource, &setting.location, reason);
        }

        let location = config.get("materialized").map_or_else(
            || ProjectLocation::new(super::PROJECT_FILE, 1),
            |setting| setting.location.clone(),
        );

        match self
            .take_setting(index, config, "materialized")?
            .as_deref()
            .unwrap_or("view")
        {
            "table" => {}
            kind @ ("view" | "ephemeral" | "materialized_view" | "dynamic_table") => {
                let reason =
                    "such a model is now a file, which changes only when its scenario runs";
                self.findings.add(
                    FindingEffect::Changed,
                    &location,
                    &format!("`materialized: {kind}`"),
                    reason,
                );
            }
            "incremental" => {
                let strategy = self.take_setting(index, config, "incremental_strategy")?;
                if strategy
                    .is_none_or(|strategy| strategy == "merge" || strategy == "delete+insert")
                    && let Some(unique_key) = take_unique_key(config)
                {
                    let columns = key(&unique_key, built)?;
                    make_incremental(built, "merge", columns);
                    self.report_change(
                        resource,
                        &location,
                        "its rows are merged by `unique_key`; a run fails \
                         if the key is null or occurs twice",
                    );
                } else {
                    self.report_change(
                        resource,
                        &location,
                        "each run replaces all rows, so rows that have left its inputs are lost; \
                         see `mode=append`",
                    );
                }
            }
            other => self.report_change(
                resource,
                &location,
                &format!(
                    "it is a Parquet file; what the materialization `{other}` does is not imported"
                ),
            ),
        }
        Ok(())
    }

    fn snapshot(
        &mut self,
        index: usize,
        resource: &DbtResource,
        config: &mut ResourceConfig,
        built: &mut BuiltResource,
    ) -> Result<(), ImportRejection> {
        let reject = |reason: &str| ImportRejection::new(&resource.location, reason);
        let unique_key =
            take_unique_key(config).ok_or_else(|| reject("`unique_key` is missing"))?;
        let mut columns = key(&unique_key, built)?;
        let strategy = self
            .take_setting(index, config, "strategy")?
            .filter(|strategy| strategy == "timestamp" || strategy == "check");
        let strategy = strategy
            .ok_or_else(|| reject("only the strategies `timestamp` and `check` can be imported"))?;

        let local = DataType::Timestamp {
            unit: runi_model::types::TimeUnit::Microsecond,
            zone: None,
        };
        let updated_at = self.take_setting(index, config, "updated_at")?;
        let has_updated_at = updated_at.is_some();
        let (start, ty) = match updated_at {
            None if strategy == "check" => ("cast(now() as timestamp)".to_owned(), local),
            name => {
                let field = name.and_then(|name| built.contract.field(&built.column(&name)?));
                let field =
                    field.ok_or_else(|| reject("`updated_at` is not the name of a column"))?;
                match &field.ty {
                    DataType::Timestamp { .. } => (readable_name(&field.name), field.ty.clone()),
                    _ => (
                        format!("cast({} as timestamp)", readable_name(&field.name)),
                        local,
                    ),
                }
            }
        };

        let location = resource.line_containing("strategy");
        let check_cols = config.remove("check_cols");
        if strategy == "check" && check_cols.is_none_or(|setting| setting.value != "all") {
            let reason = "`check_cols` is ignored, so all columns are compared";
            self.report_change(resource, &location, reason);
        }
        if has_updated_at {
            let reason = "a row that changes without a new `updated_at` overwrites its current \
                 version, whose values are lost";
            self.report_change(resource, &location, reason);
        }
        for setting in ["hard_deletes", "invalidate_hard_deletes"]
            .into_iter()
            .filter_map(|key| config.remove(key))
        {
            if setting.value != "ignore" && setting.value != false {
                self.report_change(
                    resource,
                    &setting.location,
                    "a row that is gone stays valid; to end it with `type=previous`, and reopen it \
                     if it returns, see `runi docs dbt.md#hard-deletes-in-snapshots`",
                );
            }
        }

        let reason = "its history starts empty; it has `valid_from` and `valid_to`, but not \
             `dbt_scd_id` and `dbt_updated_at`";
        self.report_change(resource, &resource.location, reason);
        built
            .contract
            .fields
            .extend(["valid_from", "valid_to"].map(|name| Field::new(name, ty.clone())));
        built.valid_from = Some(start);
        columns.push("valid_from".to_owned());
        config.remove("materialized");
        make_incremental(built, "history", columns);
        Ok(())
    }

    /// Adds the descriptions and the owner.
    fn describe(
        &mut self,
        index: usize,
        resource: &DbtResource,
        config: &mut ResourceConfig,
        built: &mut BuiltResource,
    ) {
        for entry in &resource.properties {
            for node in [&entry.node]
                .into_iter()
                .chain(items(&entry.node, "columns"))
            {
                let location = ProjectLocation::new(&entry.file, node.line);
                let name = text(node, "name").unwrap_or_default();
                let description = self
                    .text(
                        index,
                        &location,
                        &text(node, "description").unwrap_or_default(),
                    )
                    .unwrap_or_else(|rejection| {
                        self.findings.add(
                            FindingEffect::Ignored,
                            &location,
                            &format!("the description of `{name}`"),
                            &rejection.reason,
                        );
                        String::new()
                    });

                let column = built.column(&name);
                match built
                    .contract
                    .fields
                    .iter_mut()
                    .find(|field| Some(&field.name) == column.as_ref())
                {
                    _ if description.is_empty() => {}
                    _ if std::ptr::eq(node, &entry.node) => {
                        built.contract.doc = prose(&description)
                    }
                    Some(field) => field.description = one_line(&description),
                    None => self.findings.add(
                        FindingEffect::Ignored,
                        &location,
                        &format!("column `{name}`"),
                        "the query does not return it",
                    ),
                }
            }
        }

        let group = config
            .remove("group")
            .and_then(|group| self.project.groups.get(&plain(&group.value)));
        let meta = config
            .get_mut("meta")
            .and_then(|meta| meta.value.as_object_mut());
        let owner = meta
            .and_then(|meta| meta.remove("owner"))
            .or_else(|| group.map(crate::document::DocumentNode::to_value));
        config.retain(|_, setting| {
            setting
                .value
                .as_object()
                .is_none_or(|entries| !entries.is_empty())
        });

        built.contract.owner = owner.map(|owner| {
            let part = |key: &str| owner.get(key).map(|part| one_line(&plain(part)));
            ContractOwner {
                name: part("name")
                    .or_else(|| part("email"))
                    .unwrap_or_else(|| one_line(&plain(&owner))),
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

/// Whether the setting `contract` turns on dbt's model contract.
fn is_enforced(contract: &Value) -> bool {
    contract
        .get("enforced")
        .is_some_and(|enforced| enforced.as_bool() != Some(false))
}

/// Removes `unique_key`. As in dbt, an empty value means that there is no key.
fn take_unique_key(config: &mut ResourceConfig) -> Option<ConfigValue> {
    config.remove("unique_key").filter(|setting| {
        let value = &setting.value;
        let is_empty = value.as_str() == Some("") || value.as_array().is_some_and(Vec::is_empty);
        !(is_empty || value.is_null() || value.as_bool() == Some(false))
    })
}

/// The columns of `unique_key`.
fn key(setting: &ConfigValue, built: &BuiltResource) -> Result<Vec<String>, ImportRejection> {
    let names = setting.value.as_array().map_or_else(
        || vec![plain(&setting.value)],
        |names| names.iter().map(plain).collect(),
    );
    let column = |name: &String| {
        built.column(name).ok_or_else(|| {
            ImportRejection::new(
                &setting.location,
                format!("the key `{name}` is not a column"),
            )
        })
    };
    names.iter().map(column).collect()
}

/// Gives the output a key, and a mode that keeps earlier rows.
fn make_incremental(built: &mut BuiltResource, mode: &'static str, columns: Vec<String>) {
    // The `key=` of a sink cannot quote a name.
    built.has_contract |= columns.iter().any(|name| readable_name(name) != *name);

    for field in built
        .contract
        .fields
        .iter_mut()
        .filter(|field| columns.contains(&field.name))
    {
        field.rules.required = Some(None);
    }

    built.contract.keys.push(UniqueKey {
        columns,
        primary: true,
        duplicates: DuplicatePolicy::RejectAll,
        order: None,
        on_fail: None,
    });
    built.mode = Some(mode);
}
