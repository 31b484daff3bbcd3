//! Turns tests into rules of contracts. A test that no rule expresses exactly becomes a scenario
//! that runs its query.

use super::build::{BuildState, BuiltResource, ResourceBuilder};
use super::project::{ConfigValue, DbtResource, ResourceConfig, plain, text};
use super::report::{DbtResourceKind, FindingEffect, ImportRejection};
use super::sql::literal;
use crate::check::find_errors;
use runi_model::contract::{
    Contract, ContractRule, DuplicatePolicy, ForeignKey, OnFail, UniqueKey, ValueRange,
};
use runi_model::sql::readable_name;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// A test in a YAML file.
#[derive(Debug)]
pub(super) struct GenericTest {
    /// Such as `unique` or `dbt_utils.accepted_range`.
    pub(super) name: String,
    /// The index of the tested resource.
    pub(super) target: usize,
    pub(super) column: Option<String>,
    pub(super) arguments: Map<String, Value>,
}

impl GenericTest {
    /// A template that calls the macro of the test, for the rows that pass the `filter`.
    pub(super) fn code(&self, filter: Option<ConfigValue>) -> String {
        let mut model = format!("__relation({})", self.target);
        if let Some(filter) = filter {
            model = format!(
                "'(select * from ' ~ {model} ~ ' where ' ~ render({}) ~ ') as dbt_subquery'",
                filter.value
            );
        }

        let column = self
            .column
            .iter()
            .map(|column| format!(", column_name={}", Value::from(column.as_str())));
        let arguments: String = column
            .chain(
                self.arguments
                    .iter()
                    .map(|(key, value)| format!(", {key}={}", expression(value))),
            )
            .collect();

        let name = self.name.rsplit_once('.').map_or_else(
            || format!("test_{}", self.name),
            |(package, name)| format!("{package}.test_{name}"),
        );
        format!("{{{{ {name}(model={model}{arguments}) }}}}")
    }
}

/// Converts an argument to a Jinja expression. Strings such as `ref('orders')` are calls.
fn expression(value: &Value) -> String {
    match value {
        Value::Null => "none".to_owned(),
        Value::Array(items) => format!(
            "[{}]",
            items.iter().map(expression).collect::<Vec<_>>().join(", ")
        ),
        Value::String(text) => match text
            .trim()
            .strip_prefix("{{")
            .and_then(|text| text.strip_suffix("}}"))
        {
            Some(inner) if !inner.contains("{{") => inner.to_owned(),
            _ if text.contains("{{") => format!("render({value})"),
            _ if ["ref(", "source(", "var(", "env_var("]
                .iter()
                .any(|call| text.trim().starts_with(call)) =>
            {
                text.clone()
            }
            _ => value.to_string(),
        },
        _ => value.to_string(),
    }
}

/// Adds the rule that means the same as the test.
fn add_rule(
    contract: &mut Contract,
    generic: &GenericTest,
    column: &str,
    on_fail: Option<OnFail>,
) -> Option<()> {
    let has_only = |keys: &[&str]| {
        generic
            .arguments
            .keys()
            .all(|key| keys.contains(&key.as_str()))
    };
    let field = contract
        .fields
        .iter_mut()
        .find(|field| field.name == column)?;

    match generic.name.as_str() {
        "not_null" if has_only(&[]) => {
            field.rules.required = Some(
                field
                    .rules
                    .required
                    .map_or(on_fail, |earlier| earlier.and(on_fail)),
            )
        }
        "unique" if has_only(&[]) && field.rules.unique.is_none() => {
            let columns = vec![column.to_owned()];
            if !contract.keys.iter().any(|key| key.columns == columns) {
                field.rules.unique = Some(UniqueKey {
                    columns,
                    primary: false,
                    duplicates: DuplicatePolicy::RejectAll,
                    order: None,
                    on_fail,
                });
            }
        }
        "accepted_values" if has_only(&["values", "quote"]) => {
            let value = |value: &Value| match value {
                Value::String(text) if text.contains("{{") => None,
                Value::String(_) | Value::Number(_) if field.ty.is_textual() => {
                    Some(literal(&plain(value)))
                }
                Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
                _ => plain(value)
                    .parse::<i64>()
                    .ok()
                    .map(|number| number.to_string()),
            };
            let values: Vec<String> = generic
                .arguments
                .get("values")?
                .as_array()?
                .iter()
                .map(value)
                .collect::<Option<_>>()?;
            let sql = format!("{} in ({})", readable_name(column), values.join(", "));
            contract.rules.push(ContractRule {
                title: format!("{column} has an accepted value"),
                sql,
                on_fail,
            });
        }
        "dbt_utils.accepted_range"
            if has_only(&["min_value", "max_value", "inclusive"])
                && field.rules.range.is_none() =>
        {
            let bound = |key: &str| {
                generic.arguments.get(key).map_or(Some(None), |value| {
                    value.as_number().map(|n| Some(n.to_string()))
                })
            };
            let exclusive = !generic
                .arguments
                .get("inclusive")
                .map_or(Some(true), Value::as_bool)?;
            field.rules.range = Some(ValueRange {
                min: bound("min_value")?,
                max: bound("max_value")?,
                exclusive,
                on_fail,
            });
        }
        _ => return None,
    }

    Some(())
}

impl<'p> ResourceBuilder<'p> {
    /// Whether the test only warns.
    fn warns(
        &mut self,
        index: usize,
        config: &mut ResourceConfig,
    ) -> Result<bool, ImportRejection> {
        Ok(self
            .take_setting(index, config, "severity")?
            .is_some_and(|severity| severity.trim().eq_ignore_ascii_case("warn")))
    }

    /// Reads the settings of a test that becomes a scenario, and returns whether it only warns.
    pub(super) fn test_settings(
        &mut self,
        index: usize,
        test: &DbtResource,
        config: &mut ResourceConfig,
    ) -> Result<bool, ImportRejection> {
        for (key, setting) in ["error_if", "warn_if", "fail_calc"]
            .into_iter()
            .filter_map(|key| config.remove_entry(key))
        {
            self.report_change(
                test,
                &setting.location,
                &format!("one row is enough for the test to fail, whatever `{key}` says"),
            );
        }
        let warns = self.warns(index, config)?;
        if !warns {
            self.report_change(
                test,
                &test.location,
                "it is a scenario of its own; if it fails, the models that read \
                 the tested one may run anyway",
            );
        }
        Ok(warns)
    }

    /// The test, its column and its policy, if its settings allow a rule.
    fn rule_candidate(
        &mut self,
        index: usize,
        tested: &BuiltResource,
    ) -> Option<(&'p GenericTest, String, Option<OnFail>)> {
        let test = self
            .project
            .resources
            .get(index)
            .filter(|_| !self.states.contains_key(&index))?;
        let generic = test.generic.as_ref()?;
        let mut config = test.config.clone();
        let is_plain = self.is_enabled(index, &mut config).ok()?
            && !self.jinja.is_overridden(&format!("test_{}", generic.name));
        let on_fail = self.warns(index, &mut config).ok()?.then_some(OnFail::Warn);

        let changes_result = ["where", "error_if", "warn_if", "fail_calc"]
            .iter()
            .any(|key| config.contains_key(*key));
        // A contract checks the rows of one run, and the test all versions of a snapshot.
        if !is_plain || changes_result || tested.valid_from.is_some() {
            return None;
        }

        for (key, setting) in &config {
            self.findings.ignore(&setting.location, key);
        }
        Some((generic, tested.column(generic.column.as_ref()?)?, on_fail))
    }

    fn accept_rule(&mut self, test: usize, tested: &mut BuiltResource) {
        tested.rules.push(test);
        tested.has_contract = true;
        self.states.insert(test, BuildState::Done);
        let reason = "they are rules with `@on_fail(fail)`: a run that breaks one writes nothing, \
                      while dbt tests the table after writing it";
        self.findings.add(
            FindingEffect::Changed,
            &super::report::ProjectLocation::new(super::PROJECT_FILE, 1),
            "tests of columns",
            reason,
        );
    }

    /// Adds the tests that concern only the rows of this resource.
    pub(super) fn add_rules(&mut self, index: usize, built: &mut BuiltResource) {
        for test in self.tests.remove(&index).unwrap_or_default() {
            let Some((generic, column, on_fail)) = self.rule_candidate(test, built) else {
                continue;
            };
            let mut contract = built.contract.clone();
            if add_rule(&mut contract, generic, &column, on_fail).is_some()
                && find_errors(&contract).is_ok_and(|errors| errors.is_empty())
            {
                built.contract = contract;
                self.accept_rule(test, built);
            }
        }
    }

    /// Turns a test of `relationships` into `@references`, if the scenario can read the other
    /// table.
    pub(super) fn add_reference(&mut self, test: usize) {
        let generic = self
            .project
            .resources
            .get(test)
            .and_then(|test| test.generic.as_ref());
        let target = generic
            .filter(|generic| generic.name == "relationships")
            .map(|generic| generic.target);
        let Some((target, mut child)) = target.and_then(|target| self.built.remove_entry(&target))
        else {
            return;
        };
        if let Some((parent, view, reference)) = self.reference(test, &child) {
            // A foreign key names the contract of the other table.
            self.built
                .entry(parent)
                .and_modify(|built| built.has_contract = true);
            child.inputs.entry(parent).or_insert(view);
            child.contract.references.push(reference);
            self.accept_rule(test, &mut child);
        }
        self.built.insert(target, child);
    }

    fn reference(
        &mut self,
        test: usize,
        child: &BuiltResource,
    ) -> Option<(usize, String, ForeignKey)> {
        let (generic, column, on_fail) = self.rule_candidate(test, child)?;
        let tested = self.project.resources.get(generic.target)?;
        // Unit tests do not have rows for the other table.
        let has_unit_tests = self
            .project
            .unit_tests
            .iter()
            .any(|unit| text(&unit.node, "model").as_ref() == Some(&tested.name));

        let to = format!("{{{{ {} }}}}", expression(generic.arguments.get("to")?));
        let index = *self
            .jinja
            .render(test, &tested.location, &to)
            .1
            .reads
            .first()?;
        let parent = self.built.get(&index)?;
        let target = parent.column(generic.arguments.get("field")?.as_str()?)?;

        let fits = child.contract.field(&column)?.ty == parent.contract.field(&target)?.ty
            && parent.valid_from.is_none();
        if !fits
            || has_unit_tests
            || tested.kind == DbtResourceKind::Source
            || self.upstream(index).contains(&generic.target)
        {
            return None;
        }

        let view = format!("{}_keys", self.project.resources.get(index)?.id);
        Some((
            index,
            view,
            ForeignKey {
                column,
                contract: parent.contract.name.clone(),
                target,
                on_fail,
            },
        ))
    }

    /// The transitive upstream dependencies of a resource.
    fn upstream(&self, index: usize) -> BTreeSet<usize> {
        let mut found = BTreeSet::new();
        let mut open = vec![index];
        while let Some(next) = open.pop() {
            open.extend(
                self.built
                    .get(&next)
                    .into_iter()
                    .flat_map(|built| built.inputs.keys())
                    .filter(|input| found.insert(**input)),
            );
        }
        found
    }
}
