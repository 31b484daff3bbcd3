//! The values of `type=` in sources and sinks, and their arguments.

use super::DatabaseSystem;
use std::sync::LazyLock;

/// A value of `type=` in a source or sink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectorType {
    pub name: &'static str,
    /// The type-specific arguments, with their default values.
    pub arguments: &'static [(&'static str, Option<&'static str>)],
    /// Whether this version of Runi can use it.
    pub is_available: bool,
    /// Whether it is a streaming source.
    pub is_unbounded: bool,
}

/// All types, including planned ones.
pub static CONNECTOR_TYPES: LazyLock<Vec<ConnectorType>> = LazyLock::new(|| {
    let databases = DatabaseSystem::ALL.iter().map(|system| {
        if system.is_embedded() {
            available(system.name(), &[("path", None), ("table", None)])
        } else {
            available(system.name(), &[("connection", None), ("table", None)])
        }
    });
    OTHER_TYPES.iter().copied().chain(databases).collect()
});

/// The types that are not a [`DatabaseSystem`].
const OTHER_TYPES: &[ConnectorType] = &[
    available(
        "csv",
        &[
            ("path", None),
            ("delimiter", Some(",")),
            ("header", Some("true")),
            ("quote", Some("\"")),
            ("escape", None),
            ("null_padding", Some("false")),
            ("nulls", Some("")),
            ("compression", Some("auto")),
        ],
    ),
    available("json", &[("path", None), ("compression", Some("auto"))]),
    available(
        "spreadsheet",
        &[
            ("path", None),
            ("sheet", None),
            ("sheetname", None),
            ("range", None),
            ("header", Some("true")),
            ("merged", Some("labels")),
            ("stop_at_empty", Some("false")),
            ("nulls", Some("")),
        ],
    ),
    available(
        "fixed_width",
        &[
            ("path", None),
            ("widths", None),
            ("columns", None),
            ("nulls", Some("")),
            ("compression", Some("auto")),
        ],
    ),
    available(
        "parquet",
        &[
            ("path", None),
            ("encryption_key", None),
            ("compression", Some("auto")),
        ],
    ),
    available("arrow", &[("path", None)]),
    available("avro", &[("path", None)]),
    available("delta", &[("path", None), ("table", None)]),
    available("postgres", &[("connection", None), ("table", None)]),
    ConnectorType {
        is_unbounded: true,
        ..available(
            super::KAFKA,
            &[
                ("connection", None),
                ("topic", None),
                ("format", Some("json")),
                ("key", None),
            ],
        )
    },
    planned_stream("pulsar"),
    planned_stream("kinesis"),
    planned("bigquery"),
    planned("redshift"),
    planned("iceberg"),
    planned("s3"),
    planned("http"),
    planned("mongodb"),
];

const fn available(
    name: &'static str,
    arguments: &'static [(&'static str, Option<&'static str>)],
) -> ConnectorType {
    ConnectorType {
        name,
        arguments,
        is_available: true,
        is_unbounded: false,
    }
}

const fn planned(name: &'static str) -> ConnectorType {
    ConnectorType {
        name,
        arguments: &[],
        is_available: false,
        is_unbounded: false,
    }
}

const fn planned_stream(name: &'static str) -> ConnectorType {
    ConnectorType {
        is_unbounded: true,
        ..planned(name)
    }
}

impl ConnectorType {
    #[must_use]
    pub fn find(name: &str) -> Option<&'static Self> {
        CONNECTOR_TYPES.iter().find(|ty| ty.name == name)
    }

    /// The names of the types that this version of Runi can use.
    #[must_use]
    pub fn available_names() -> Vec<String> {
        CONNECTOR_TYPES
            .iter()
            .filter(|ty| ty.is_available)
            .map(|ty| ty.name.to_owned())
            .collect()
    }
}

/// Whether `value` is the default for the argument `name` of a source or sink.
#[must_use]
pub fn is_default_argument(name: &str, value: &str) -> bool {
    matches!(
        (name, value),
        ("mode", "overwrite")
            | ("copies", "fail")
            | ("pushdown", "true")
            | (
                "metadata"
                    | "deletion_vectors"
                    | "allow_empty"
                    | "allow_overlap"
                    | "allow_late"
                    | "allow_new_writer"
                    | "per_batch",
                "false"
            )
    ) || matches!(
        (name, value),
        ("encoding", "utf-8" | "UTF-8" | "utf8") | ("skip", "0") | ("decimal_separator", ".")
    ) || matches!(
        (name, value),
        ("ambiguous" | "nonexistent", "quarantine") | ("filename" | "file_modified", "false")
    ) || CONNECTOR_TYPES
        .iter()
        .any(|ty| ty.arguments.contains(&(name, Some(value))))
}
