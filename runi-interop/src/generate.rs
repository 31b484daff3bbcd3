//! Writes imported contracts into new or existing contract files.
//!
//! A source defines columns, types, and whatever its tags contain. Users add the rest by hand, such
//! as owners, purposes and retention, and these edits are preserved when the contract is
//! regenerated. If both define a part, the source takes precedence. A part that exists only in the
//! old contract may also have been removed from the source, so the histories of both are compared
//! to tell the two cases apart.

mod plan;

pub use plan::{
    FileState, GeneratedFileOutcome, GenerationPlan, GenerationPlanError, GenerationTarget,
};

use crate::{ConversionLoss, ImportedContracts, comments};
use runi_lang::lower;
use runi_lang::syntax::write;
use runi_lang::syntax::write::UnwritablePart;
use runi_lang::syntax::{FileKind, SyntaxKind, SyntaxNode, fmt, parse};
use runi_model::contract::{Contract, Field, ForeignKey, UniqueKey};
use runi_model::diagnostics::interop::UNWRITABLE;
use runi_model::types::DataType;

/// A generated contract and its file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GeneratedContract {
    /// The contract as defined in the file.
    pub contract: Contract,
    /// The text of the whole file.
    pub text: String,
    /// Parts that are in the file but not in the source, and were kept: `@owner`, `price: @unit`.
    pub kept: Vec<String>,
    /// Fields that are no longer in the source.
    pub removed: Vec<String>,
    /// Whether comments in the file were lost.
    pub comments_lost: bool,
}

/// An earlier version of a contract, and the version of its source at that time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreviousGeneration {
    /// The contract as it was written in the workspace.
    pub written: Contract,
    /// The contract that the source defined.
    pub source: Contract,
}

/// Whether a part came from the source: the source had it when it first appeared in the contract.
/// `earlier` is ordered newest first.
fn is_from_source(earlier: &[PreviousGeneration], has_part: impl Fn(&Contract) -> bool) -> bool {
    earlier
        .iter()
        .take_while(|earlier| has_part(&earlier.written))
        .last()
        .is_some_and(|earlier| has_part(&earlier.source))
}

/// Why [`generate`] failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GenerateError {
    /// The contract cannot be written to a file.
    #[error(transparent)]
    Unwritable(#[from] UnwritablePart),
    /// The existing file has errors, so its manual edits cannot be preserved.
    #[error("the existing file has errors: {0}")]
    Broken(String),
}

impl GenerateError {
    /// The code for `runi explain`, if there is one.
    #[must_use]
    pub fn code(&self) -> Option<&'static str> {
        matches!(self, Self::Unwritable(_)).then_some(UNWRITABLE.id)
    }
}

/// Generates the file of an imported contract. `old` is the current text of the file, if it exists.
/// `earlier` has the known versions of the contract and its source, newest first.
///
/// If `old` already defines the same contract, it is returned unchanged. Otherwise only the lines
/// that differ are rewritten, if possible.
///
/// # Errors
/// The contract cannot be written to a file, or `old` has errors.
pub fn generate(
    new: &Contract,
    old: Option<&str>,
    earlier: &[PreviousGeneration],
) -> Result<GeneratedContract, GenerateError> {
    let Some(old) = old else {
        let text = write::contract(new)?;
        return Ok(GeneratedContract {
            contract: new.clone(),
            text,
            kept: Vec::new(),
            removed: Vec::new(),
            comments_lost: false,
        });
    };

    let parsed = parse(old, FileKind::Contract);
    let (file, problems) = lower::contracts("", &parsed);
    if let Some(problem) = problems.iter().find(|problem| problem.is_error()) {
        return Err(GenerateError::Broken(problem.message.clone()));
    }

    let mut all = file.contracts;
    let Some(index) = all.iter().position(|contract| contract.name == new.name) else {
        // The file contains only other contracts; this one is appended.
        let mut text = fmt::format(old, FileKind::Contract);
        text.push('\n');
        text.push_str(&write::contract(new)?);
        return Ok(GeneratedContract {
            contract: new.clone(),
            text,
            kept: Vec::new(),
            removed: Vec::new(),
            comments_lost: false,
        });
    };

    let before = all.get(index).cloned().unwrap_or_else(|| new.clone());
    let (contract, kept) = merge(new, &before, earlier);
    let removed = before
        .fields
        .iter()
        .filter(|field| contract.field(&field.name).is_none())
        .map(|field| field.name.clone())
        .collect();
    if contract == before {
        return Ok(GeneratedContract {
            contract,
            text: old.to_owned(),
            kept,
            removed,
            comments_lost: false,
        });
    }

    let item = parsed
        .syntax()
        .children()
        .filter(|item| item.kind() == SyntaxKind::Contract)
        .nth(index);
    let written = write::contract(&contract)?;
    let patched = item
        .as_ref()
        .and_then(|item| patch(old, item, &before, &contract));
    let replaced = || {
        comments::replace(old, item.as_ref()?, &written)
            .map(|text| fmt::format(&text, FileKind::Contract))
    };
    if let Some(slot) = all.get_mut(index) {
        slot.clone_from(&contract);
    }

    let (text, comments_lost) = match patched
        .filter(|text| defines(text, &all))
        .or_else(|| replaced().filter(|text| defines(text, &all)))
    {
        Some(text) => (text, false),
        None => (write::file(&all)?, has_comments(&parsed.syntax())),
    };

    Ok(GeneratedContract {
        contract,
        text,
        kept,
        removed,
        comments_lost,
    })
}

/// Drops references to contracts that are neither imported nor `known`, since the compiler would
/// reject them. Each one is reported as a loss.
pub fn drop_unknown_references(sources: &mut [(String, ImportedContracts)], known: &[String]) {
    let imported_names: Vec<String> = sources
        .iter()
        .flat_map(|(_, imported)| &imported.contracts)
        .map(|contract| contract.name.clone())
        .collect();

    for (_, imported) in sources {
        for contract in &mut imported.contracts {
            let (kept, dropped): (Vec<ForeignKey>, Vec<ForeignKey>) =
                std::mem::take(&mut contract.references)
                    .into_iter()
                    .partition(|reference| {
                        imported_names.contains(&reference.contract)
                            || known.contains(&reference.contract)
                    });
            contract.references = kept;
            for ForeignKey {
                column,
                contract: to,
                target,
                ..
            } in dropped
            {
                let message = format!(
                    "`@references({column}, {to}.{target})` is dropped: the workspace has no \
                     contract `{to}`"
                );
                imported
                    .losses
                    .push(ConversionLoss::new(contract.name.clone(), message));
            }
        }
    }
}

/// Drops the references of each contract whose `existing` version has none.
///
/// This is for the tables of a live database. It enforces its foreign keys, and checking them again
/// would need the other tables, so a workspace may do without them.
pub fn drop_omitted_references<'a>(
    sources: &mut [(String, ImportedContracts)],
    existing: impl IntoIterator<Item = &'a Contract>,
) {
    let without_references: Vec<&String> = existing
        .into_iter()
        .filter(|contract| contract.references.is_empty())
        .map(|contract| &contract.name)
        .collect();

    for (_, imported) in sources {
        for contract in &mut imported.contracts {
            if without_references.contains(&&contract.name) {
                contract.references.clear();
            }
        }
    }
}

fn defines(text: &str, contracts: &[Contract]) -> bool {
    let (file, problems) = lower::contracts("", &parse(text, FileKind::Contract));
    problems.is_empty() && file.contracts == contracts
}

fn has_comments(tree: &SyntaxNode) -> bool {
    tree.descendants_with_tokens()
        .any(|element| element.kind() == SyntaxKind::Comment)
}

/// Rewrites only the lines of fields that changed; `None` if more than fields differ.
fn patch(old: &str, item: &SyntaxNode, before: &Contract, after: &Contract) -> Option<String> {
    if (Contract {
        fields: before.fields.clone(),
        ..after.clone()
    }) != *before
    {
        return None;
    }

    let lines: Vec<SyntaxNode> = item
        .children()
        .filter(|child| child.kind() == SyntaxKind::Field)
        .collect();
    let mut fields = before.fields.iter().chain(&after.fields);
    let has_nested_fields = fields.any(|field| !field.rules.nested.is_empty());
    if lines.len() != before.fields.len() || lines.is_empty() || has_nested_fields {
        return None;
    }

    // Fields can be added and removed, but the others must keep their order.
    let stay: Vec<&str> = before
        .fields
        .iter()
        .map(|field| field.name.as_str())
        .filter(|name| after.field(name).is_some())
        .collect();
    let order: Vec<&str> = after
        .fields
        .iter()
        .map(|field| field.name.as_str())
        .filter(|name| before.field(name).is_some())
        .collect();
    if stay != order {
        return None;
    }

    let mut edits: Vec<(std::ops::Range<usize>, String)> = Vec::new();
    for (field, line) in before.fields.iter().zip(&lines) {
        let range = usize::from(line.text_range().start())..usize::from(line.text_range().end());
        match after.field(&field.name) {
            Some(now) if now == field => {}
            Some(now) => edits.push((range, write::field(now).ok()?)),
            None => {
                // Remove the whole line, including its comment.
                let end = old
                    .get(range.end..)?
                    .find('\n')
                    .map_or(old.len(), |at| range.end + at + 1);
                let start = old.get(..range.start)?.rfind('\n').map_or(0, |at| at + 1);
                edits.push((start..end, String::new()));
            }
        }
    }

    let mut previous: Option<&str> = None;
    for field in &after.fields {
        if before.field(&field.name).is_none() {
            let text = write::field(field).ok()?;
            let at = previous
                .and_then(|name| before.fields.iter().position(|field| field.name == name))
                .and_then(|n| lines.get(n));
            match at {
                Some(line) => {
                    let end = usize::from(line.text_range().end());
                    let end = old.get(end..)?.find('\n').map_or(old.len(), |at| end + at);
                    edits.push((end..end, format!("\n  {text}")));
                }
                None => {
                    let start = usize::from(lines.first()?.text_range().start());
                    edits.push((start..start, format!("{text}\n  ")));
                }
            }
        } else {
            previous = Some(&field.name);
        }
    }

    // The sort is stable, so fields that are inserted at the same location keep their order.
    let mut text = String::with_capacity(old.len());
    let mut at = 0;
    edits.sort_by_key(|(range, _)| (range.start, range.end));
    for (range, with) in edits {
        text.push_str(old.get(at..range.start)?);
        text.push_str(&with);
        at = range.end;
    }
    text.push_str(old.get(at..)?);
    Some(fmt::format(&text, FileKind::Contract))
}

/// Merges the manual edits of `old` into a newly imported contract: the parts that only `old` has,
/// unless they came from an earlier version of the source. Also returns the names of these parts.
#[must_use]
pub fn merge(
    new: &Contract,
    old: &Contract,
    earlier: &[PreviousGeneration],
) -> (Contract, Vec<String>) {
    let mut kept = Vec::new();
    let plain = Contract::new(&new.name);
    let mut out = new.clone();
    let mut keep = |part: &str| kept.push(part.to_owned());

    /// Keeps the old value if the new one is not set.
    macro_rules! fill {
        ($($part:ident: $word:literal),* $(,)?) => {$(
            if out.$part == plain.$part
                && old.$part != plain.$part
                && !is_from_source(earlier, |contract| contract.$part == old.$part)
            {
                out.$part.clone_from(&old.$part);
                keep($word);
            }
        )*};
    }
    fill!(
        doc: "the docstring",
        version: "@version",
        owner: "@owner",
        classification: "@classification",
        compliance: "@compliance",
        compatibility: "@compatibility",
        freshness: "@freshness",
        retention: "@retention",
        deprecated: "@deprecated",
        on_fail: "@on_fail",
        drift: "@drift",
    );

    merge_keys(&mut out, old, earlier, &mut keep);
    for rule in old
        .rules
        .iter()
        .filter(|rule| !new.rules.iter().any(|known| known.title == rule.title))
    {
        if is_from_source(earlier, |contract| contract.rules.contains(rule)) {
            continue;
        }
        out.rules.push(rule.clone());
        keep(&format!("@rule \"{}\"", rule.title));
    }

    for reference in old.references.iter().filter(|old| {
        !new.references
            .iter()
            .any(|known| known.column == old.column)
    }) {
        if is_from_source(earlier, |contract| contract.references.contains(reference)) {
            continue;
        }
        out.references.push(reference.clone());
        keep(&format!("@references({})", reference.column));
    }

    for renamed in old
        .renamed
        .iter()
        .filter(|old| !new.renamed.iter().any(|known| known.from == old.from))
    {
        out.renamed.push(renamed.clone());
        keep(&format!("@renamed_from({})", renamed.from));
    }

    for name in old
        .reserved
        .iter()
        .filter(|name| !new.reserved.contains(name))
    {
        out.reserved.push(name.clone());
        keep(&format!("@reserved({name})"));
    }

    for accept in old
        .accepted
        .iter()
        .filter(|accept| !new.accepted.contains(accept))
    {
        out.accepted.push(accept.clone());
        keep(&format!("@accept({})", accept.rule));
    }

    for field in &mut out.fields {
        if let Some(before) = old.field(&field.name) {
            let words = merge_field(field, before, earlier);
            if !words.is_empty() {
                kept.push(format!("{}: {}", field.name, words.join(", ")));
            }
        }
    }

    // A different order alone must not change the file.
    sort_like(&mut out.keys, &old.keys);
    sort_like(&mut out.rules, &old.rules);
    sort_like(&mut out.references, &old.references);
    sort_like(&mut out.renamed, &old.renamed);
    sort_like(&mut out.reserved, &old.reserved);
    sort_like(&mut out.accepted, &old.accepted);

    (out, kept)
}

/// Keeps the hand-written keys of `old` whose columns still exist, and reports each to `keep`.
fn merge_keys(
    out: &mut Contract,
    old: &Contract,
    earlier: &[PreviousGeneration],
    mut keep: impl FnMut(&str),
) {
    let names: Vec<&str> = out.fields.iter().map(|field| field.name.as_str()).collect();
    let has_columns = |key: &UniqueKey| {
        key.columns
            .iter()
            .all(|column| names.contains(&column.as_str()))
    };
    let primary = out.keys.iter().any(|key| key.primary);

    for key in old
        .keys
        .iter()
        .filter(|key| has_columns(key) && !(primary && key.primary))
    {
        if is_from_source(earlier, |contract| contract.keys.contains(key)) {
            continue;
        }
        if !out
            .keys
            .iter()
            .any(|known| known.primary == key.primary && known.columns == key.columns)
        {
            out.keys.push(key.clone());
            keep(if key.primary { "@key" } else { "@unique" });
        }
    }

    out.keys.sort_by_key(|key| !key.primary);
}

/// Sorts a list in the order of `old`. New items come last.
fn sort_like<T: PartialEq>(list: &mut [T], old: &[T]) {
    list.sort_by_key(|item| {
        old.iter()
            .position(|known| known == item)
            .unwrap_or(usize::MAX)
    });
}

/// Whether the types differ at most where the old one has `string` and the new one `json`. A
/// `string` can read any JSON, and other scenarios rely on it.
fn reads_json_as_text(old: &DataType, new: &DataType) -> bool {
    match (old, new) {
        (DataType::String, DataType::Json) => true,
        (DataType::List(old), DataType::List(new)) => reads_json_as_text(old, new),
        (DataType::Map(old_key, old), DataType::Map(key, new)) => {
            old_key == key && reads_json_as_text(old, new)
        }
        (DataType::Struct(old), DataType::Struct(new)) => {
            old.len() == new.len()
                && old
                    .iter()
                    .zip(new)
                    .all(|(old, new)| old.0 == new.0 && reads_json_as_text(&old.1, &new.1))
        }
        _ => old == new,
    }
}

/// Adds the parts that only the old field has, unless they came from an earlier version of the
/// source, and returns their names.
fn merge_field(
    field: &mut Field,
    old: &Field,
    earlier: &[PreviousGeneration],
) -> Vec<&'static str> {
    const NESTED_TAGS: &str = "the tags of its nested fields";

    let mut words = Vec::new();
    let is_from_source = |has_part: &dyn Fn(&Field) -> bool| {
        is_from_source(earlier, |contract| {
            contract.field(&old.name).is_some_and(has_part)
        })
    };

    macro_rules! fill {
        ($($($part:ident).+: $word:literal),* $(,)?) => {$(
            if field.$($part).+.is_none()
                && old.$($part).+.is_some()
                && !is_from_source(&|field| field.$($part).+ == old.$($part).+)
            {
                field.$($part).+.clone_from(&old.$($part).+);
                words.push($word);
            }
        )*};
    }

    if field.ty != old.ty && reads_json_as_text(&old.ty, &field.ty) {
        field.ty = old.ty.clone();
        words.push("the type");
    }
    // These tags depend on the type.
    if field.ty == old.ty {
        fill!(
            rules.range: "@range",
            rules.length: "@length",
            rules.matches: "@matches",
            rules.format: "@format",
            rules.enumeration: "@enum_policy",
            default: "@default",
            sensitivity.mask: "@mask",
        );
    }
    fill!(
        rules.unique: "@unique",
        rules.conversion: "@type",
        unit: "@unit",
        deprecated: "@deprecated",
        sensitivity.pii: "@pii",
        sensitivity.classification: "@classification",
    );

    let access = &old.sensitivity.access;
    if field.sensitivity.access.is_empty()
        && !access.is_empty()
        && !is_from_source(&|field| field.sensitivity.access == *access)
    {
        field.sensitivity.access.clone_from(&old.sensitivity.access);
        words.push("@access");
    }

    for nested in &old.rules.nested {
        let ty = |field: &Field| field.at_path(&nested.path).map(|part| part.ty);
        if ty(field) == ty(old)
            && !field.rules.nested.iter().any(|it| it.path == nested.path)
            && !is_from_source(&|field| field.rules.nested.contains(nested))
        {
            field.rules.nested.push(nested.clone());
            if !words.contains(&NESTED_TAGS) {
                words.push(NESTED_TAGS);
            }
        }
    }

    let description = &old.description;
    if field.description.is_empty()
        && !description.is_empty()
        && !is_from_source(&|field| field.description == *description)
    {
        field.description.clone_from(&old.description);
        words.push("the description");
    }

    // The source decides which fields are required, but it has no policies for rows that break the
    // rule.
    if field.rules.required == Some(None) && matches!(old.rules.required, Some(Some(_))) {
        field.rules.required = old.rules.required;
        words.push("the policy of `@required`");
    }

    words
}
