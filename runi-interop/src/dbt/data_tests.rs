//! Turns tests into rules of contracts. A test that no rule expresses exactly becomes a scenario
//! that runs its query.

use super::build::{BuildState, BuiltResource, ResourceBuilder};
use super::manifest::Node;
use super::project::{DbtProject, DbtResource, plain};
use super::report::{DbtResourceKind, FindingEffect, ImportRejection, ProjectLocation};
use super::sql::literal;
use crate::check::find_errors;
use runi_model::contract::{
    Contract, ContractRule, DuplicatePolicy, ForeignKey, OnFail, UniqueKey, ValueRange,
};
use runi_model::sql::readable_name;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The packages whose generic tests have rules with the same meaning.
const KNOWN_PACKAGES: [&str; 2] = ["dbt", "dbt_utils"];

/// The defaults of the settings that decide whether a test fails.
const DEFAULT_COUNT: &str = "count(*)";
const DEFAULT_THRESHOLD: &str = "!= 0";

/// A test of a column that fails if any row violates it.
#[derive(Debug)]
pub(super) struct GenericTest<'p> {
    index: usize,
    resource: &'p DbtResource,
    /// The package and the name of its macro, such as `dbt.unique`.
    name: String,
    column: &'p str,
    /// Without the tested model and column.
    arguments: Map<String, Value>,
    on_fail: Option<OnFail>,
}

fn only_warns(test: &Node) -> bool {
    let severity = test.text_setting("severity");
    severity.is_some_and(|severity| severity.eq_ignore_ascii_case("warn"))
}

/// The aggregate over the rows of a test, and the comparison with which it fails. `None` if one row
/// is enough.
fn threshold(test: &Node) -> Option<(&str, &str)> {
    let key = if only_warns(test) {
        "warn_if"
    } else {
        "error_if"
    };
    let count = test.text_setting("fail_calc").unwrap_or(DEFAULT_COUNT);
    let comparison = test.text_setting(key).unwrap_or(DEFAULT_THRESHOLD);

    Some((count, comparison)).filter(|custom| *custom != (DEFAULT_COUNT, DEFAULT_THRESHOLD))
}

impl DbtProject {
    /// The tests that could be rules, by the index of the tested resource.
    pub(super) fn generic_tests(&self) -> BTreeMap<usize, Vec<GenericTest<'_>>> {
        // A project can replace the implementation of a package's test with `ADAPTER__test_NAME`.
        let overridden: BTreeSet<&str> = self
            .manifest
            .macros
            .values()
            .filter(|found| found.package_name == self.name)
            .filter_map(|found| Some(found.name.split_once("__test_")?.1))
            .collect();

        let mut tests = BTreeMap::<usize, Vec<GenericTest<'_>>>::new();
        for (index, resource) in self.resources.iter().enumerate() {
            if let Some((tested, test)) = self.generic_test(index, resource, &overridden) {
                tests.entry(tested).or_default().push(test);
            }
        }
        tests
    }

    fn generic_test<'p>(
        &self,
        index: usize,
        resource: &'p DbtResource,
        overridden: &BTreeSet<&str>,
    ) -> Option<(usize, GenericTest<'p>)> {
        let node = &resource.node;
        let metadata = node.test_metadata.as_ref()?;
        if node.setting("where").is_some()
            || threshold(node).is_some()
            || overridden.contains(metadata.name.as_str())
        {
            return None;
        }

        let package = KNOWN_PACKAGES.into_iter().find(|package| {
            let unique_id = format!("macro.{package}.test_{}", metadata.name);
            node.depends_on.macros.contains(&unique_id)
        })?;

        // The model is `{{ get_where_subquery(CALL) }}`.
        let mut arguments = metadata.kwargs.clone();
        let model = plain(&arguments.shift_remove("model")?);
        let (_, call) = model.split_once('(')?;
        let tested = self.resolve_call(node, call.rsplit_once(')')?.0)?;
        arguments.shift_remove("column_name");

        let test = GenericTest {
            index,
            resource,
            name: format!("{package}.{}", metadata.name),
            column: metadata.kwargs.get("column_name")?.as_str()?,
            arguments,
            on_fail: only_warns(node).then_some(OnFail::Warn),
        };
        Some((tested, test))
    }
}

/// Adds the rule that means the same as the test.
fn add_rule(contract: &mut Contract, generic: &GenericTest<'_>, column: &str) -> Option<()> {
    let on_fail = generic.on_fail;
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
        "dbt.not_null" if has_only(&[]) => {
            field.rules.required = Some(
                field
                    .rules
                    .required
                    .map_or(on_fail, |earlier| earlier.and(on_fail)),
            )
        }
        "dbt.unique" if has_only(&[]) && field.rules.unique.is_none() => {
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
        "dbt.accepted_values" if has_only(&["values", "quote"]) => {
            let is_unquoted = generic.arguments.get("quote") == Some(&Value::Bool(false));
            let value = |value: &Value| match value {
                Value::String(text) if text.contains("{{") => None,
                // Without quotes, a value is any SQL.
                _ if is_unquoted && field.ty.is_textual() => None,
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

impl ResourceBuilder<'_> {
    /// Builds a test that becomes a scenario, which fails if its query finds rows.
    pub(super) fn test(&mut self, test: &DbtResource) -> Result<BuiltResource, ImportRejection> {
        let mut sql = self.project.full_query(test)?;
        if let Some((count, comparison)) = threshold(&test.node) {
            sql = format!(
                "select failures from (\nselect {count} as failures from (\n{sql}\n) as test_rows\n\
                 ) as test_result where failures {comparison}"
            );
        }

        let mut built = self.query(test, &sql)?;
        built.warns = only_warns(&test.node);
        if !built.warns {
            self.findings.add(
                FindingEffect::Changed,
                &ProjectLocation::new(super::PROJECT_FILE, 1),
                "tests in `features/tests/`",
                "each is a scenario of its own; if it fails, the models that read the tested one \
                 may run anyway",
            );
        }
        Ok(built)
    }

    /// Whether a `unique` test fails if the model has duplicates in these columns.
    pub(super) fn is_tested_unique(
        &self,
        index: usize,
        built: &BuiltResource,
        columns: &[String],
    ) -> bool {
        self.tests.get(&index).into_iter().flatten().any(|test| {
            test.name == "dbt.unique"
                && test.on_fail.is_none()
                && built
                    .column(test.column)
                    .is_some_and(|it| columns.contains(&it))
        })
    }

    fn accept_rule(&mut self, test: &GenericTest<'_>, tested: &mut BuiltResource) {
        tested.rules.push(test.index);
        tested.has_contract = true;
        self.states.insert(test.index, BuildState::Done);

        self.report_other_settings(test.resource);
        self.findings.add(
            FindingEffect::Changed,
            &ProjectLocation::new(super::PROJECT_FILE, 1),
            "tests of columns",
            "they are rules with `@on_fail(fail)`: a run that breaks one writes nothing, while dbt \
             tests the table after writing it",
        );
    }

    /// Adds the tests that concern only the rows of this resource.
    pub(super) fn add_rules(&mut self, index: usize, built: &mut BuiltResource) {
        let tests = self.tests.remove(&index).unwrap_or_default();

        // A contract checks the rows of one run, and a test all versions of a snapshot. The contract
        // of an external table is only checked if a scenario reads it.
        if built.snapshot.is_some() || built.location.is_some() {
            return;
        }

        let mut others = Vec::new();
        for test in tests {
            let mut contract = built.contract.clone();
            let column = built.column(test.column);
            let is_added = column.and_then(|column| add_rule(&mut contract, &test, &column));

            if is_added.is_some() && find_errors(&contract).is_ok_and(|errors| errors.is_empty()) {
                built.contract = contract;
                self.accept_rule(&test, built);
            } else {
                others.push(test);
            }
        }
        self.tests.insert(index, others);
    }

    /// Turns tests of `relationships` into `@references`, where the scenario can read the other table.
    pub(super) fn add_references(&mut self) {
        for (target, tests) in std::mem::take(&mut self.tests) {
            for test in tests.iter().filter(|test| test.name == "dbt.relationships") {
                let Some((parent, view, reference)) = self.reference(test, target) else {
                    continue;
                };
                let Some(mut child) = self.built.remove(&target) else {
                    continue;
                };

                // A foreign key names the contract of the other table.
                self.built
                    .entry(parent)
                    .and_modify(|built| built.has_contract = true);
                child.inputs.entry(parent).or_insert(view);
                child.contract.references.push(reference);
                self.accept_rule(test, &mut child);
                self.built.insert(target, child);
            }
        }
    }

    /// The referenced resource, a name for it in the scenario of `tested`, and the foreign key.
    fn reference(
        &self,
        test: &GenericTest<'_>,
        tested: usize,
    ) -> Option<(usize, String, ForeignKey)> {
        let project = self.project;
        let call = test.arguments.get("to")?.as_str()?;
        let index = project.resolve_call(&test.resource.node, call)?;
        let (child, parent) = (self.built.get(&tested)?, self.built.get(&index)?);

        let column = child.column(test.column)?;
        let target = parent.column(test.arguments.get("field")?.as_str()?)?;
        let fits = child.contract.field(&column)?.ty == parent.contract.field(&target)?.ty
            && parent.renames.is_empty();

        // Unit tests do not have rows for the other table.
        let mut units = project.manifest.unit_tests.values();
        let has_unit_tests = units.any(|unit| project.tested_model(unit) == Some(tested));
        if !fits
            || has_unit_tests
            || project.resources.get(tested)?.kind == DbtResourceKind::Source
            || index == tested
            || self.upstream(index).contains(&tested)
        {
            return None;
        }

        let view = format!("{}_keys", project.resources.get(index)?.id);
        let reference = ForeignKey {
            column,
            contract: parent.contract.name.clone(),
            target,
            on_fail: test.on_fail,
        };
        Some((index, view, reference))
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
