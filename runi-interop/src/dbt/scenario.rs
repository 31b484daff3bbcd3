//! Writes the scenario of a resource, without the tags that the compiler can infer.

use super::build::{BuiltResource, ResourceBuilder};
use super::project::{DbtResource, ONE_ROW};
use super::report::DbtResourceKind;
use super::snapshots::IS_DELETED;
use crate::text::one_line;
use runi_lang::syntax::write;
use runi_model::sql::{readable_name, table_names};
use std::collections::BTreeSet;

/// An upstream resource of a scenario.
struct ScenarioInput<'b> {
    /// The name of its dataset.
    id: &'b str,
    /// Its name in the query.
    view: &'b str,
    built: &'b BuiltResource,
}

impl ScenarioInput<'_> {
    /// Whether a query can read it without a `@source`.
    fn is_plain_reference(&self) -> bool {
        self.built.location.is_none() && self.view == self.id && self.built.renames.is_empty()
    }

    fn source(&self) -> String {
        let Self { id, view, built } = self;
        let view = &built.source_name(view);
        match &built.location {
            Some(location) => {
                let contract = &built.contract.name;
                format!("  @source({location}, contract={contract}) as {view}")
            }
            None if view == id => format!("  @source({id})"),
            None => format!("  @source({id}) as {view}"),
        }
    }
}

impl ResourceBuilder<'_> {
    /// The unformatted feature file of a resource, without its examples.
    pub(super) fn feature(&self, resource: &DbtResource, built: &BuiltResource) -> String {
        let inputs: Vec<ScenarioInput<'_>> = built
            .inputs
            .iter()
            .filter_map(|(index, view)| {
                Some(ScenarioInput {
                    id: &self.project.resources.get(*index)?.id,
                    view,
                    built: self.built.get(index)?,
                })
            })
            .collect();

        let (id, file) = (&resource.id, one_line(&resource.location.file));
        let mut lines = vec![format!(
            "# Imported from {file}\nFeature: {id}\n\nScenario: {id}"
        )];
        lines.extend(sources(id, built, &inputs));
        if built.snapshot.is_some() {
            let contract = &built.contract.name;
            lines.push(format!(
                "  @source(type=previous, sink={id}, contract={contract}) as {id}_versions"
            ));
        }
        lines.extend(steps(resource, built, &inputs));
        lines.extend(checks(resource, built));
        lines.push(sink(built));
        lines.join("\n") + "\n"
    }
}

fn sources(id: &str, built: &BuiltResource, inputs: &[ScenarioInput<'_>]) -> Vec<String> {
    if built.csv.is_some() {
        let contract = &built.contract.name;
        let file = format!(
            "  @source(type=csv, path=\"data/{id}.csv\", contract={contract}) as {id}_file"
        );
        let others = inputs.iter().map(ScenarioInput::source);
        return [file].into_iter().chain(others).collect();
    }
    if inputs.is_empty() {
        return vec![format!(
            "  @source(type=csv, path=\"data/{ONE_ROW}.csv\", contract=OneRow)"
        )];
    }

    let tables = table_names(built.sql.as_deref().unwrap_or_default());
    let tables: BTreeSet<&str> = tables.iter().map(|(name, _)| name.as_str()).collect();
    let views: BTreeSet<&str> = inputs.iter().map(|input| input.view).collect();
    let are_implied = tables == views && inputs.iter().all(ScenarioInput::is_plain_reference);
    if are_implied && built.snapshot.is_none() {
        return Vec::new();
    }
    inputs.iter().map(ScenarioInput::source).collect()
}

fn steps(
    resource: &DbtResource,
    built: &BuiltResource,
    inputs: &[ScenarioInput<'_>],
) -> Vec<String> {
    let (id, name) = (&resource.id, &built.contract.name);
    let Some(sql) = &built.sql else {
        // A seed has other sources only for its foreign keys.
        let step = format!("  @step(name={name}, from={id}_file)\n    @do select * from {id}_file");
        return Vec::from_iter((!inputs.is_empty()).then_some(step));
    };

    let mut lines = Vec::new();
    for ScenarioInput { view, built, .. } in inputs.iter().filter(|it| !it.built.renames.is_empty())
    {
        let rename = |(from, to): (&String, &String)| {
            format!("{} to {}", readable_name(from), readable_name(to))
        };
        let renames: Vec<String> = built.renames.iter().map(rename).collect();
        lines.push(format!(
            "  @step(name={view}, from={})\n    @do rename {}",
            built.source_name(view),
            renames.join(", ")
        ));
        let computed = built.computed.iter();
        lines.extend(computed.map(|(column, sql)| format!("    @do {} = {sql}", column.name)));
    }

    let has_other_steps = !lines.is_empty() || built.snapshot.is_some();
    if resource.kind == DbtResourceKind::Test {
        lines.push("  @step(name=Failures)".to_owned());
    } else if has_other_steps {
        lines.push(format!("  @step(name={name})"));
    }
    lines.push(action(sql));

    if let Some(snapshot) = &built.snapshot {
        lines.push(format!("  @step(name={name}Changes)"));
        lines.push(action(&snapshot.changes(name, &format!("{id}_versions"))));
    }
    lines
}

/// The tags after the last step that can fail the run.
fn checks(resource: &DbtResource, built: &BuiltResource) -> Vec<String> {
    if resource.kind == DbtResourceKind::Test {
        let check = if built.warns {
            "    @then \"the test finds no rows\": false\n    @on_fail(warn)"
        } else {
            // With `= 0`, property tests would expect this of all valid inputs.
            "  @assert \"the test finds no rows\": rows(Failures) < 1"
        };
        return vec![check.to_owned()];
    }

    // The compiler requires proof that each required column is non-null.
    let is_proven = |name: &String| {
        built.sql.is_none() || built.snapshot.is_none() && built.never_null.contains(name)
    };
    let mut checks: Vec<String> = built
        .contract
        .fields
        .iter()
        .filter(|field| field.rules.required == Some(None) && !is_proven(&field.name))
        .map(|field| format!("    @then {} is not null", readable_name(&field.name)))
        .collect();
    if !checks.is_empty() {
        checks.push("    @on_fail(fail)".to_owned());
    }
    checks
}

fn sink(built: &BuiltResource) -> String {
    let mut arguments = Vec::new();
    if built.has_contract {
        arguments.push(format!("contract={}", built.contract.name));
    } else if let Some(key) = built.contract.keys.first() {
        let columns = write::argument(&key.columns.join(", "));
        arguments.extend(columns.map(|columns| format!("key={columns}")));
    }
    arguments.extend(built.mode.map(|mode| format!("mode={mode}")));
    if !built.replaced_by.is_empty() {
        let columns = write::argument(&built.replaced_by.join(", "));
        arguments.extend(columns.map(|columns| format!("by={columns}")));
    }
    // In dbt, a row that the query of a snapshot filters out stays valid.
    if let Some(snapshot) = &built.snapshot {
        arguments.extend(
            snapshot
                .ends_deleted_rows
                .then(|| format!("delete=\"{IS_DELETED}\"")),
        );
        arguments.push("retract=false".to_owned());
    }

    if arguments.is_empty() {
        "  @sink".to_owned()
    } else {
        format!("  @sink({})", arguments.join(", "))
    }
}

/// A `@do` with a query, which has to begin with `select` or `with`. So its first comments go above
/// it.
fn action(sql: &str) -> String {
    let is_comment = |line: &&str| line.trim_start().starts_with("--");
    let comments: String = sql
        .lines()
        .take_while(is_comment)
        .map(|line| format!("    # {}\n", line.trim_start_matches([' ', '-'])))
        .collect();
    let query = sql
        .lines()
        .skip_while(is_comment)
        .collect::<Vec<_>>()
        .join("\n          ");
    let query = query.trim_start();
    if query.starts_with("select") || query.starts_with("with") {
        format!("{comments}    @do   {query}")
    } else {
        format!("{comments}    @do   select * from ({query}\n          ) as result")
    }
}
