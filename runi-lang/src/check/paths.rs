//! The paths that a scenario reads and writes, computed from its tags without checking it.

use super::location::{EndpointKind, effective_arguments, effective_path};
use crate::ast::{ScenarioDef, TagArgs};
use crate::workspace::Environment;

/// The paths of a scenario in one environment, equal to those in its pipeline.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ScenarioPaths {
    /// The paths of its sources. Some are globs.
    pub read: Vec<String>,
    pub written: Vec<String>,
}

/// Computes the paths of a scenario. Paths that cannot be resolved, such as those with an unknown
/// variable, are left out. So are the datasets that it reads by name.
#[must_use]
pub fn paths(scenario: &ScenarioDef, environment: &Environment) -> ScenarioPaths {
    let slug = scenario.written_slug();
    let path = |kind: EndpointKind, name: &str, args: &TagArgs| {
        let arguments = effective_arguments(environment, kind, &slug, name, args);
        effective_path(
            &arguments,
            environment,
            &environment.vars,
            scenario.interval.is_some(),
        )
    };
    let sinks = scenario.sinks.iter().zip(scenario.sink_names());
    ScenarioPaths {
        read: scenario
            .sources
            .iter()
            .filter(|source| source.dataset.is_none())
            .filter_map(|source| path(EndpointKind::Source, &source.view(), &source.args))
            .collect(),
        written: sinks
            .filter_map(|(sink, name)| path(EndpointKind::Sink, &name, &sink.args))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lower::{FileItems, read_model};
    use crate::syntax::FileKind;
    use crate::workspace::manifest;

    #[test]
    fn paths_use_variables_rebindings_and_tables() {
        let text = "Feature: F\n\nScenario: Clean it\n  Given rows\n  @source(type=csv, path=\"${in}/./a.csv\", contract=Row) as a\n  @source(type=csv, path=\"data/b.csv\", contract=Row)\n  @source(type=csv, path=\"${nope}/c.csv\", contract=Row) as c\n\n  Then they are kept\n  @sink(type=delta, table=\"silver.rows\", contract=Row)\n  @sink(type=csv, path=\"out/b.csv\", contract=Row)\n";
        let manifest = "[env.dev.vars]\nin = \"data\"\nwarehouse = \"lake\"\n[env.dev.sources.\"clean-it.row\"]\npath = \"/srv/b.csv\"\n[env.dev.sinks.\"row#2\"]\ntype = \"parquet\"\npath = \"out/b.parquet\"\n";
        let FileItems::Feature(feature) =
            read_model("features/f.dsl", FileKind::Feature, text).items
        else {
            panic!("expected a feature")
        };
        let manifest = manifest::read(manifest::FILE, manifest).manifest;
        let found = paths(&feature.scenarios[0], &manifest.environments["dev"]);
        assert_eq!(found.read, ["data/a.csv", "/srv/b.csv"]);
        assert_eq!(found.written, ["lake/silver/rows", "out/b.parquet"]);
    }

    #[test]
    fn paths_can_be_addresses() {
        let text = "Feature: F\n\nScenario: Copy\n  @source(type=postgres, connection=crm, table=orders, contract=Row) as a\n  @sink(type=csv, path=\"s3://b/o.csv\", contract=Row)\n  @sink(type=delta, table=\"silver.rows\", contract=Row)\n";
        let manifest = "[env.dev.vars]\nwarehouse = \"s3://lake/prod\"\n[env.dev.connections.crm]\nurl = \"postgres://ann@db/crm\"\n";
        let FileItems::Feature(feature) =
            read_model("features/f.dsl", FileKind::Feature, text).items
        else {
            panic!("expected a feature")
        };
        let manifest = manifest::read(manifest::FILE, manifest).manifest;
        let found = paths(&feature.scenarios[0], &manifest.environments["dev"]);
        assert_eq!(found.read, ["postgres://db/crm/public.orders"]);
        assert_eq!(
            found.written,
            ["s3://b/o.csv", "s3://lake/prod/silver/rows"]
        );
    }
}
