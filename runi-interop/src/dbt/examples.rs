//! Turns unit tests into examples.
//!
//! See the [dbt unit test format](https://docs.getdbt.com/docs/build/unit-tests).

use super::build::{BuiltResource, ResourceBuilder};
use super::manifest::{Fixture, UnitTest};
use super::project::{DbtProject, plain};
use super::report::{ImportRejection, ProjectLocation};
use crate::text::one_line;
use runi_lang::syntax::write;
use serde_json::{Map, Value};

impl DbtProject {
    pub(super) fn tested_model(&self, unit: &UnitTest) -> Option<usize> {
        let unique_id = unit.depends_on.nodes.first()?;
        self.by_unique_id.get(unique_id).copied()
    }

    pub(super) fn unit_location(&self, unit: &UnitTest) -> ProjectLocation {
        self.locate(&unit.package_name, &unit.original_file_path, &[&unit.name])
    }
}

impl ResourceBuilder<'_> {
    /// Converts a unit test. Returns the index of the tested model and the text of the example.
    pub(super) fn example(&self, unit: &UnitTest) -> Result<(usize, String), ImportRejection> {
        let location = self.project.unit_location(unit);
        let reject = |reason: &str| ImportRejection::new(&location, reason);

        let model = self.project.tested_model(unit).and_then(|index| {
            let built = self.built.get(&index).filter(|built| built.sql.is_some())?;
            Some((index, self.project.resources.get(index)?, built))
        });
        let (index, model, built) = model.ok_or_else(|| reject("its model is not imported"))?;

        let overrides = unit.overrides.iter().flatten();
        let mut overrides = overrides
            .filter_map(|(_, values)| values.as_object())
            .flatten();
        if overrides.any(|(name, value)| name != "is_incremental" || *value != false) {
            return Err(reject("an example cannot have `overrides`"));
        }

        // Arguments would follow the word `with`.
        let title = one_line(&unit.name.replace(|c: char| !c.is_alphanumeric(), " "));
        let mut example = format!("\n  Examples: {}\n", title.replace(" with ", " having "));

        for given in &unit.given {
            let input = self.project.resolve_call(&model.node, &given.input);
            let input = input.and_then(|read| built.inputs.get(&read).zip(self.built.get(&read)));
            match input {
                Some((_, source)) if !source.renames.is_empty() => {
                    return Err(reject(
                        "an input is a snapshot, or has columns in upper case",
                    ));
                }
                Some((view, source)) => {
                    example += &format!("    Given {view}\n{}", table(given, source, &location)?);
                }
                None => {}
            }
        }

        let expected = table(&unit.expect, built, &location)?;
        example += &format!("    become\n    Then {}\n{expected}", model.id);
        Ok((index, example))
    }
}

/// Writes the rows of a fixture as a table with the columns of `built`.
fn table(
    fixture: &Fixture,
    built: &BuiltResource,
    location: &ProjectLocation,
) -> Result<String, ImportRejection> {
    let reject = |reason: String| ImportRejection::new(location, reason);
    let rows: Vec<&Map<String, Value>> = match &fixture.rows {
        Value::Null => Vec::new(),
        Value::Array(rows) => rows.iter().filter_map(Value::as_object).collect(),
        _ => return Err(reject("an example cannot have rows in SQL".to_owned())),
    };

    let mut header: Vec<String> = Vec::new();
    for name in rows.iter().flat_map(|row| row.keys()) {
        let column = built.column(name.trim());
        let column = column.ok_or_else(|| reject(format!("`{name}` is not a column")))?;
        if !header.contains(&column) {
            header.push(column);
        }
    }
    if header.is_empty() {
        let first = built.contract.fields.first();
        header.extend(first.map(|field| field.name.clone()));
    }

    let cell = |value: Option<String>| match value {
        None => Some("null".to_owned()),
        Some(text) if text == "null" => write::text(&text),
        Some(text) => write::argument(&text),
    };
    let line = |cells: Option<Vec<String>>| {
        let cells = cells.ok_or_else(|| reject("a cell contains a line break".to_owned()))?;
        Ok(format!("      | {} |\n", cells.join(" | ")))
    };

    let mut table = line(header.iter().map(|name| cell(Some(name.clone()))).collect())?;
    for row in rows {
        let value = |column: &String| {
            let mut cells = row.iter().filter(|(_, value)| !value.is_null());
            let (_, value) = cells.find(|(name, _)| name.trim().eq_ignore_ascii_case(column))?;
            Some(plain(value))
        };
        table += &line(header.iter().map(|column| cell(value(column))).collect())?;
    }
    Ok(table)
}
