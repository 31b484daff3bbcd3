//! Turns unit tests into examples.
//!
//! See the [dbt unit test format](https://docs.getdbt.com/docs/build/unit-tests).

use super::build::{BuiltResource, ResourceBuilder};
use super::project::{YamlEntry, entries, items, text};
use super::report::{ImportRejection, ProjectLocation};
use super::tables::read_csv;
use crate::document::DocumentNode;
use crate::text::one_line;
use runi_lang::syntax::write;

/// Column names and values. `None` is null.
type FixtureRow = Vec<(String, Option<String>)>;

impl ResourceBuilder<'_> {
    /// Converts a unit test. Returns the index of the tested model and the text of the example.
    pub(super) fn example(&self, unit: &YamlEntry) -> Result<(usize, String), ImportRejection> {
        let reject = |reason: &str| ImportRejection::new(&unit.location(), reason);
        let index =
            text(&unit.node, "model").and_then(|model| self.project.by_name.get(&model).copied());
        let model = index.and_then(|index| {
            Some((
                index,
                self.project.resources.get(index)?,
                self.built.get(&index)?,
            ))
        });
        let (index, model, built) = model.ok_or_else(|| reject("its model is not imported"))?;

        let is_default = |(name, value): (&str, &DocumentNode)| {
            name == "is_incremental" && value.to_value() == false
        };
        if unit
            .node
            .get("overrides")
            .into_iter()
            .flat_map(entries)
            .any(|(_, values)| !entries(values).all(is_default))
        {
            return Err(reject("an example cannot have `overrides`"));
        }

        let title = text(&unit.node, "name")
            .unwrap_or_default()
            .replace(|c: char| !c.is_alphanumeric(), " ");
        // Arguments would follow the word `with`.
        let mut example = format!(
            "\n  Examples: {}\n",
            one_line(&title).replace(" with ", " having ")
        );

        for given in items(&unit.node, "given") {
            let input = format!("{{{{ {} }}}}", text(given, "input").unwrap_or_default());
            let (rendered, effects) =
                self.jinja
                    .render(index, &ProjectLocation::new(&unit.file, given.line), &input);
            rendered?;
            let source = effects
                .reads
                .first()
                .and_then(|read| Some((built.inputs.get(read)?, self.built.get(read)?)));
            match source {
                Some((_, source)) if source.valid_from.is_some() => {
                    return Err(reject("the import does not translate rows of snapshots"));
                }
                Some((view, source)) => {
                    example += &format!("    Given {view}\n{}", self.table(unit, given, source)?)
                }
                None => {}
            }
        }

        let expected = unit
            .node
            .get("expect")
            .ok_or_else(|| reject("`expect` is missing"))?;
        Ok((
            index,
            example
                + &format!(
                    "    become\n    Then {}\n{}",
                    model.id,
                    self.table(unit, expected, built)?
                ),
        ))
    }

    fn rows(
        &self,
        node: &DocumentNode,
        location: &ProjectLocation,
    ) -> Result<Vec<FixtureRow>, ImportRejection> {
        match text(node, "format").as_deref().unwrap_or("dict") {
            "dict" => {
                let cell = |(name, value): (&str, &DocumentNode)| {
                    (
                        name.to_owned(),
                        value
                            .scalar()
                            .or_else(|| (!value.is_null()).then(|| value.to_value().to_string())),
                    )
                };
                Ok(items(node, "rows")
                    .iter()
                    .map(|row| entries(row).map(cell).collect())
                    .collect())
            }
            "csv" => {
                let csv = match text(node, "fixture").map(|name| self.project.fixtures.get(&name)) {
                    Some(file) => self.project.files.text(file.ok_or_else(|| {
                        ImportRejection::new(location, "the file of its fixture is missing")
                    })?)?,
                    None => text(node, "rows").unwrap_or_default(),
                };

                let records = read_csv(&csv, b',', location)?;
                let Some((header, rows)) = records.split_first() else {
                    return Ok(Vec::new());
                };
                let cell = |(name, value): (&str, &str)| {
                    (
                        name.trim().to_owned(),
                        (!value.is_empty()).then(|| value.to_owned()),
                    )
                };
                Ok(rows
                    .iter()
                    .map(|row| header.iter().zip(row).map(cell).collect())
                    .collect())
            }
            other => Err(ImportRejection::new(
                location,
                format!("an example cannot have rows in the format `{other}`"),
            )),
        }
    }

    fn table(
        &self,
        unit: &YamlEntry,
        node: &DocumentNode,
        built: &BuiltResource,
    ) -> Result<String, ImportRejection> {
        let location = ProjectLocation::new(&unit.file, node.line);
        let rows = self.rows(node, &location)?;

        let mut header: Vec<String> = Vec::new();
        for (name, _) in rows.iter().flatten() {
            let column = built.column(name).ok_or_else(|| {
                ImportRejection::new(&location, format!("`{name}` is not a column"))
            })?;
            if !header.contains(&column) {
                header.push(column);
            }
        }
        if header.is_empty() {
            header.extend(
                built
                    .contract
                    .fields
                    .first()
                    .map(|field| field.name.clone()),
            );
        }

        let cell = |value: Option<&String>| match value {
            None => Some("null".to_owned()),
            Some(text) if text == "null" => write::text(text),
            Some(text) => write::argument(text),
        };
        let line = |cells: Option<Vec<String>>| {
            cells
                .map(|cells| format!("      | {} |\n", cells.join(" | ")))
                .ok_or_else(|| ImportRejection::new(&location, "a cell contains a line break"))
        };

        let mut table = line(header.iter().map(|name| cell(Some(name))).collect())?;
        for row in &rows {
            let value = |column: &String| {
                row.iter()
                    .find(|(name, _)| name.eq_ignore_ascii_case(column))
                    .and_then(|(_, value)| value.as_ref())
            };
            table += &line(header.iter().map(|column| cell(value(column))).collect())?;
        }
        Ok(table)
    }
}
