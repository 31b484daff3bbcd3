//! Finds drift in the fields of structs, at any depth.
//!
//! A struct may omit its fields. But if it has unknown fields too, one may have been renamed, so
//! the omitted ones count as missing.

use runi_io::cell::{CellKind, CellSpan};
use runi_io::json::JsonScanner;
use runi_io::redaction::HIDDEN;
use runi_io::source::SchemaDrift;
use runi_io::source::drift::{self, MAX_NAMED};
use runi_model::types::DataType;
use std::collections::{BTreeMap, BTreeSet};

/// Receives the path of a struct, its declared fields, and the name of a field that a source has.
pub(crate) type FieldVisitor<'a> = dyn FnMut(&str, &[(String, DataType)], &str) + 'a;

/// The fields that the structs of one file have, by the path of the struct.
#[derive(Default)]
pub(crate) struct StructDrift(BTreeMap<String, ObservedStruct>);

struct ObservedStruct {
    absent: BTreeSet<String>,
    unknown: BTreeSet<String>,
}

impl StructDrift {
    /// Compares the type of a column with the `declared` one.
    pub(crate) fn add_type(&mut self, path: &str, declared: &DataType, actual: &DataType) {
        match (declared, actual) {
            (DataType::List(declared), DataType::List(actual))
            | (DataType::Map(_, declared), DataType::Map(_, actual)) => {
                self.add_type(path, declared, actual);
            }
            (DataType::Struct(fields), DataType::Struct(actual)) => {
                for (name, actual) in actual {
                    self.add_field(path, fields, name);
                    if let Some(declared) = field_type(fields, name) {
                        self.add_type(&format!("{path}.{name}"), declared, actual);
                    }
                }
            }
            _ => {}
        }
    }

    /// Compares a JSON value in `data` with the `declared` type.
    pub(crate) fn add_json(
        &mut self,
        path: &str,
        declared: &DataType,
        value: CellSpan,
        data: &[u8],
    ) {
        visit_json(path, declared, value, data, &mut |path, fields, name| {
            self.add_field(path, fields, name);
        });
    }

    fn add_field(&mut self, path: &str, fields: &[(String, DataType)], name: &str) {
        let observed = self
            .0
            .entry(path.to_owned())
            .or_insert_with(|| ObservedStruct {
                absent: fields.iter().map(|(name, _)| name.clone()).collect(),
                unknown: BTreeSet::new(),
            });

        if field_type(fields, name).is_some() {
            observed.absent.remove(name);
        } else if observed.unknown.len() < MAX_NAMED {
            observed.unknown.insert(name.to_owned());
        }
    }

    /// With `hides_names`, unknown fields are not named, because their names may be values.
    pub(crate) fn finish(self, hides_names: bool) -> Vec<SchemaDrift> {
        let mut extra = Vec::new();
        let mut missing = Vec::new();
        for (path, ObservedStruct { absent, unknown }) in self.0 {
            if unknown.is_empty() {
                continue;
            }

            if hides_names {
                extra.push(format!("{path}.{HIDDEN}"));
            } else {
                extra.extend(unknown.iter().map(|name| format!("{path}.{name}")));
            }
            missing.extend(absent.iter().map(|name| SchemaDrift::Missing {
                field: format!("{path}.{name}"),
                required: false,
            }));
        }
        drift::extra(extra).chain(missing).collect()
    }
}

pub(crate) fn field_type<'a>(fields: &'a [(String, DataType)], name: &str) -> Option<&'a DataType> {
    fields
        .iter()
        .find(|(field, _)| field == name)
        .map(|(_, ty)| ty)
}

pub(crate) fn has_struct(ty: &DataType) -> bool {
    match ty {
        DataType::Struct(_) => true,
        DataType::List(item) | DataType::Map(_, item) => has_struct(item),
        _ => false,
    }
}

/// Visits the keys of all objects in a JSON value that are `declared` as structs. Values of another
/// shape are skipped; their conversion reports them.
pub(crate) fn visit_json(
    path: &str,
    declared: &DataType,
    value: CellSpan,
    data: &[u8],
    visit: &mut FieldVisitor<'_>,
) {
    if value.kind() != CellKind::Nested || !has_struct(declared) {
        return;
    }

    let text = value.bytes(data);
    let start = value.start() as usize;
    let mut scanner = JsonScanner::new(data, start, start + text.len());

    // This cannot fail, because the whole record has been scanned.
    let _ = match (declared, text.first()) {
        (DataType::List(item), Some(b'[')) => {
            scanner.array(|value| visit_json(path, item, value, data, visit), 0)
        }
        (DataType::Map(_, item), Some(b'{')) => {
            let mut entry =
                |_: CellSpan, value: CellSpan| visit_json(path, item, value, data, visit);
            scanner.object(&mut entry, 0)
        }
        (DataType::Struct(fields), Some(b'{')) => {
            let mut entry = |key: CellSpan, value: CellSpan| {
                let key = key.value(data, b'"');
                let name = String::from_utf8_lossy(&key);
                visit(path, fields, &name);
                if let Some(ty) = field_type(fields, &name).filter(|ty| has_struct(ty)) {
                    visit_json(&format!("{path}.{name}"), ty, value, data, visit);
                }
            };
            scanner.object(&mut entry, 0)
        }
        _ => Ok(()),
    };
}
