//! Finds the part of a contract that changes when its text is parsed again.

use super::UnwritablePart;
use runi_model::contract::{Contract, Field};

/// Returns the first part that differs as an error.
pub(super) fn check(written: &[Contract], read: &[Contract]) -> Result<(), UnwritablePart> {
    for (n, contract) in written.iter().enumerate() {
        match read.get(n) {
            Some(back) if back == contract => {}
            Some(back) => return Err(within(contract, back)),
            None if written
                .iter()
                .take(n)
                .any(|other| other.name == contract.name) =>
            {
                return Err(UnwritablePart::new(
                    &contract.name,
                    "two contracts have this name",
                ));
            }
            None => {
                return Err(UnwritablePart::new(
                    &contract.name,
                    "it is missing when the text is parsed again",
                ));
            }
        }
    }

    match read.get(written.len()) {
        Some(more) => Err(UnwritablePart::new(
            &more.name,
            "some of its text is parsed as another contract",
        )),
        None => Ok(()),
    }
}

fn within(contract: &Contract, back: &Contract) -> UnwritablePart {
    for (n, field) in contract.fields.iter().enumerate() {
        if back.fields.get(n) != Some(field) {
            return within_field(&contract.name, field, back.fields.get(n));
        }
    }

    let parts = [
        ("docstring", contract.doc == back.doc),
        ("@owner", contract.owner == back.owner),
        ("@compliance", contract.compliance == back.compliance),
        (
            "@compatibility",
            contract.compatibility == back.compatibility,
        ),
        ("@drift", contract.drift == back.drift),
        ("@key or @unique", contract.keys == back.keys),
        ("@rule", contract.rules == back.rules),
        ("@references", contract.references == back.references),
        ("@freshness", contract.freshness == back.freshness),
        ("@retention", contract.retention == back.retention),
        ("@deprecated", contract.deprecated == back.deprecated),
        ("@renamed_from", contract.renamed == back.renamed),
        ("@reserved", contract.reserved == back.reserved),
        ("@accept", contract.accepted == back.accepted),
    ];

    let changed = parts.iter().find(|(_, is_equal)| !is_equal);
    let at = changed.map_or(contract.name.clone(), |(part, _)| {
        format!("{} {part}", contract.name)
    });
    UnwritablePart::new(at, "it changes when the text is parsed again")
}

fn within_field(contract: &str, field: &Field, back: Option<&Field>) -> UnwritablePart {
    let at = format!("{contract}.{}", field.name);
    let Some(back) = back.filter(|back| back.name == field.name) else {
        return UnwritablePart::new(
            at,
            "the name is not unique, or changes when the text is parsed again",
        );
    };
    let parts = [
        ("its type", field.ty == back.ty),
        ("one of its rules", field.rules == back.rules),
        ("its default", field.default == back.default),
        ("its sensitivity", field.sensitivity == back.sensitivity),
    ];
    let part = parts
        .iter()
        .find(|(_, is_equal)| !is_equal)
        .map_or("its unit or description", |(part, _)| *part);
    UnwritablePart::new(at, format!("{part} changes when the text is parsed again"))
}
