//! Reads the artifacts that dbt writes to its target directory.
//!
//! See the schemas of the [manifest](https://docs.getdbt.com/reference/artifacts/manifest-json) and
//! the [catalog](https://docs.getdbt.com/reference/artifacts/catalog-json).

use crate::ImportError;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

/// The name of the manifest in the target directory.
pub(super) const MANIFEST_FILE: &str = "manifest.json";
const CATALOG_FILE: &str = "catalog.json";
const RUN_RESULTS_FILE: &str = "run_results.json";

/// The manifest versions of dbt 1.5 and later.
const SCHEMA_VERSIONS: RangeInclusive<u32> = 9..=12;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Manifest {
    pub(super) metadata: Metadata,
    pub(super) nodes: BTreeMap<String, Node>,
    pub(super) sources: BTreeMap<String, Node>,
    pub(super) disabled: Option<BTreeMap<String, Vec<Value>>>,
    pub(super) macros: BTreeMap<String, Macro>,
    pub(super) groups: BTreeMap<String, Group>,
    pub(super) unit_tests: BTreeMap<String, UnitTest>,
    pub(super) exposures: BTreeMap<String, Declaration>,
    pub(super) metrics: BTreeMap<String, Declaration>,
    pub(super) semantic_models: BTreeMap<String, Declaration>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Metadata {
    dbt_schema_version: String,
    invocation_id: Option<String>,
    pub(super) project_name: Option<String>,
    pub(super) adapter_type: Option<String>,
}

/// A model, seed, snapshot, test, analysis, hook or source table.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Node {
    pub(super) unique_id: String,
    pub(super) resource_type: String,
    pub(super) package_name: String,
    pub(super) name: String,
    /// The package, the folders and the name.
    pub(super) fqn: Vec<String>,
    /// Relative to the directory of the package.
    pub(super) original_file_path: String,
    pub(super) version: Option<Value>,
    pub(super) source_name: Option<String>,

    pub(super) database: Option<String>,
    pub(super) schema: Option<String>,
    /// The name of the table in the warehouse.
    pub(super) alias: Option<String>,
    /// The `alias` of a source table.
    pub(super) identifier: Option<String>,
    /// How compiled SQL refers to the table.
    pub(super) relation_name: Option<String>,

    pub(super) language: Option<String>,
    pub(super) raw_code: String,
    pub(super) compiled_code: Option<String>,
    /// The ephemeral models that dbt has injected into `compiled_code`.
    pub(super) extra_ctes: Vec<InjectedCte>,
    pub(super) depends_on: Dependencies,

    /// All settings, including the defaults.
    pub(super) config: Map<String, Value>,
    /// The settings that the project has written.
    pub(super) unrendered_config: Map<String, Value>,
    pub(super) description: String,
    pub(super) meta: Map<String, Value>,
    pub(super) source_meta: Map<String, Value>,
    /// [`DeclaredColumn`]s, in the order of the YAML file.
    columns: Map<String, Value>,
    pub(super) constraints: Vec<Value>,

    pub(super) test_metadata: Option<TestMetadata>,
    pub(super) column_name: Option<String>,
    pub(super) attached_node: Option<String>,
}

impl Node {
    /// A setting, unless it is null.
    pub(super) fn setting(&self, key: &str) -> Option<&Value> {
        self.config.get(key).filter(|value| !value.is_null())
    }

    pub(super) fn text_setting(&self, key: &str) -> Option<&str> {
        self.setting(key)?.as_str()
    }

    pub(super) fn table_name(&self) -> &str {
        let name = self.identifier.as_ref().or(self.alias.as_ref());
        name.unwrap_or(&self.name)
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = DeclaredColumn> {
        let columns = self.columns.values();
        columns.filter_map(|column| DeclaredColumn::deserialize(column).ok())
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct DeclaredColumn {
    pub(super) name: String,
    pub(super) description: String,
    pub(super) data_type: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct InjectedCte {
    /// `NAME as (QUERY)`.
    pub(super) sql: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Dependencies {
    pub(super) nodes: Vec<String>,
    pub(super) macros: Vec<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct TestMetadata {
    pub(super) name: String,
    /// The arguments, whose templates are not rendered.
    pub(super) kwargs: Map<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Macro {
    pub(super) name: String,
    pub(super) package_name: String,
    pub(super) depends_on: Dependencies,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Group {
    pub(super) name: String,
    pub(super) owner: Value,
}

/// An exposure, a metric or a semantic model.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Declaration {
    pub(super) name: String,
    pub(super) package_name: String,
    pub(super) original_file_path: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct UnitTest {
    pub(super) name: String,
    pub(super) package_name: String,
    pub(super) original_file_path: String,
    /// The tested model comes first.
    pub(super) depends_on: Dependencies,
    pub(super) given: Vec<Fixture>,
    pub(super) expect: Fixture,
    pub(super) overrides: Option<BTreeMap<String, Value>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Fixture {
    /// A call such as `ref('orders')`.
    pub(super) input: String,
    /// A list of objects, to which dbt also converts CSV, or the text of a query.
    pub(super) rows: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Catalog {
    nodes: BTreeMap<String, CatalogTable>,
    sources: BTreeMap<String, CatalogTable>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct CatalogTable {
    columns: BTreeMap<String, CatalogColumn>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct CatalogColumn {
    pub(super) name: String,
    #[serde(rename = "type")]
    pub(super) ty: String,
    index: u64,
}

impl CatalogColumn {
    pub(super) fn new(name: String, ty: String) -> Self {
        Self { name, ty, index: 0 }
    }
}

impl Catalog {
    /// The columns of a node's table, in order. Empty if the warehouse lacks the table.
    pub(super) fn columns(&self, unique_id: &str) -> Vec<CatalogColumn> {
        let table = self.nodes.get(unique_id).or(self.sources.get(unique_id));
        let columns = table.into_iter().flat_map(|table| table.columns.values());

        let mut columns: Vec<CatalogColumn> = columns.cloned().collect();
        columns.sort_by_key(|column| column.index);
        columns
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RunResults {
    metadata: Metadata,
    args: Map<String, Value>,
}

/// The only part that all versions of the manifest share.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ManifestHeader {
    metadata: Metadata,
}

/// The artifacts in one target directory.
#[derive(Debug)]
pub(super) struct Artifacts {
    pub(super) manifest: Manifest,
    /// Empty if `dbt docs generate` has not run.
    pub(super) catalog: Catalog,
    /// Whether dbt has compiled the manifest with `--full-refresh`.
    pub(super) is_full_refresh: bool,
}

impl Artifacts {
    /// Reads a manifest, and the other artifacts beside it.
    pub(super) fn read(manifest_path: &Path) -> Result<Self, ImportError> {
        let manifest = read_manifest(manifest_path)?;

        let catalog_path = manifest_path.with_file_name(CATALOG_FILE);
        let catalog = if catalog_path.exists() {
            parse(&catalog_path, &read(&catalog_path)?)?
        } else {
            Catalog::default()
        };

        let results_path = manifest_path.with_file_name(RUN_RESULTS_FILE);
        let results = read(&results_path).and_then(|bytes| parse(&results_path, &bytes));
        let is_full_refresh = results.is_ok_and(|results: RunResults| {
            results.metadata.invocation_id == manifest.metadata.invocation_id
                && results.args.get("full_refresh") == Some(&Value::Bool(true))
        });

        Ok(Self {
            manifest,
            catalog,
            is_full_refresh,
        })
    }
}

fn read_manifest(path: &Path) -> Result<Manifest, ImportError> {
    let bytes = read(path)?;

    let header: ManifestHeader = parse(path, &bytes)?;
    let version = header
        .metadata
        .dbt_schema_version
        .rsplit_once("/manifest/v")
        .and_then(|(_, file)| file.strip_suffix(".json")?.parse::<u32>().ok())
        .ok_or_else(|| unusable(path, "is not a dbt manifest"))?;
    if !SCHEMA_VERSIONS.contains(&version) {
        let (oldest, newest) = SCHEMA_VERSIONS.into_inner();
        let problem = format!(
            "has the schema version {version}, but Runi reads versions {oldest} to {newest}, \
             which dbt Core writes since 1.5"
        );
        return Err(unusable(path, problem));
    }

    let manifest: Manifest = parse(path, &bytes)?;
    let nodes = || manifest.nodes.values();
    let has_models = nodes().any(|node| node.resource_type == "model");
    if has_models && nodes().all(|node| node.compiled_code.is_none()) {
        return Err(unusable(path, "has no compiled SQL"));
    }
    Ok(manifest)
}

fn read(path: &Path) -> Result<Vec<u8>, ImportError> {
    // Reading from a pipe could block forever.
    if !path.is_file() {
        return Err(unusable(path, "does not exist"));
    }
    std::fs::read(path).map_err(|error| unusable(path, format!("cannot be read: {error}")))
}

fn parse<T: DeserializeOwned>(path: &Path, bytes: &[u8]) -> Result<T, ImportError> {
    // serde's own message can quote the content, and the file may be a link to any other.
    serde_json::from_slice(bytes).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        unusable(path, format!("is invalid at line {line}, column {column}"))
    })
}

pub(super) fn unusable(path: &Path, problem: impl Into<String>) -> ImportError {
    ImportError::DbtArtifact {
        path: path.to_owned(),
        problem: problem.into(),
    }
}
