//! Contracts from schemas of the finance industry: FDC3 and the Common Domain Model.

use crate::schemas::support::{assert_no_other_snapshots, check, fixture, losses};
use runi_interop::import::{self, ImportFormat, ImportInput, ImportOptions};
use runi_interop::{ImportError, ImportedContracts};
use runi_lang::syntax::write;
use runi_model::contract::Contract;

/// The imports of a directory, by the names of its files.
fn directory(name: &str) -> Vec<(String, ImportedContracts)> {
    let mut paths: Vec<_> = std::fs::read_dir(fixture(name))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == "json")
    });
    paths.sort();
    let import = |path: &std::path::Path| -> Result<ImportedContracts, ImportError> {
        let bytes = std::fs::read(path).unwrap();
        import::import(
            ImportFormat::JsonSchema,
            &ImportInput {
                name: path.to_str().unwrap(),
                bytes: &bytes,
                path: Some(path),
                options: &ImportOptions::default(),
            },
        )
    };
    paths
        .iter()
        .map(|path| {
            let file = path.file_name().unwrap().to_str().unwrap().to_owned();
            let imported = import(path).unwrap_or_else(|error| panic!("{file}: {error}"));
            (file, imported)
        })
        .collect()
}

/// The contracts and losses of an import.
fn shown(imported: &ImportedContracts) -> String {
    format!(
        "{}\n--- not kept\n{}\n",
        write::file(&imported.contracts).unwrap(),
        losses(imported)
    )
}

fn assert_valid(imports: &[(String, ImportedContracts)]) {
    let contracts: Vec<Contract> = imports
        .iter()
        .flat_map(|(_, imported)| imported.contracts.clone())
        .collect();
    assert_eq!(contracts.len(), imports.len());
    assert_eq!(check(&contracts), Vec::<String>::new());
}

#[test]
fn contexts_of_fdc3() {
    let imports = directory("fdc3");
    assert_eq!(imports.len(), 14);
    assert_valid(&imports);
    for (file, imported) in &imports {
        test_support::assert_snapshot!(format!("fdc3 {file}"), shown(imported));
    }
    assert_no_other_snapshots(
        module_path!(),
        "fdc3",
        imports.iter().map(|(file, _)| file.as_str()),
    );
}

#[test]
fn types_of_the_common_domain_model() {
    let imports = directory("cdm");
    assert_eq!(imports.len(), 8);
    assert_valid(&imports);
    for (file, imported) in &imports {
        test_support::assert_snapshot!(format!("cdm {file}"), shown(imported));
    }
    assert_no_other_snapshots(
        module_path!(),
        "cdm",
        imports.iter().map(|(file, _)| file.as_str()),
    );
}
