//! Judges the changes of one item, and compares a contract with its earlier versions.

use super::CompareOptions;
use super::draft::DraftItemDiff;
use crate::change::{FileSpan, ItemKind};
use crate::contract::find_nested_field;
use crate::finding::DiffFinding;
use crate::git::{CodeOwners, GitTag};
use crate::history::{self, TaggedContract};
use crate::judge::{CompatibilityJudge, EarlierVersion, ItemChanges};
use crate::policy;
use crate::report::{ItemDiff, WorkspaceDiff};
use crate::request::{RequestError, SidePair};
use crate::side::{ParsedContract, ParsedFiles};
use runi_model::compatibility::rules::X006;
use runi_model::contract::CompatibilityHistory;
use runi_model::diagnostic::{Diagnostic, TextRange, TextSize};
use std::sync::Arc;

/// State shared by all items of a comparison.
pub(super) struct DraftJudge<'a> {
    pub(super) pair: &'a SidePair,
    pub(super) options: &'a CompareOptions<'a>,
    pub(super) owners: CodeOwners,
    pub(super) before: &'a ParsedFiles,
    pub(super) after: &'a ParsedFiles,
    /// The errors that only the new version has.
    pub(super) errors: &'a [Diagnostic],
    /// Caches the git tags of each history setting, since many contracts share one.
    pub(super) tags: Vec<(CompatibilityHistory, Vec<GitTag>)>,
}

impl DraftJudge<'_> {
    /// Adds the judged item to the diff, with its problems and the texts of earlier versions.
    ///
    /// # Errors
    /// If an earlier version cannot be read.
    pub(super) fn judge(
        &mut self,
        draft: DraftItemDiff,
        diff: &mut WorkspaceDiff,
    ) -> Result<(), RequestError> {
        let DraftItemDiff {
            item,
            status,
            paths: [path_before, path_after],
            contracts,
            accepted,
            changes,
        } = draft;
        let settings = self.pair.settings();
        let path = path_after
            .as_deref()
            .or(path_before.as_deref())
            .unwrap_or_default();
        let changes = ItemChanges {
            item: &item,
            contracts: contracts
                .each_ref()
                .map(|parsed| parsed.as_ref().map(|parsed| &*parsed.contract)),
            has_compatibility: contracts.each_ref().map(|parsed| {
                parsed
                    .as_ref()
                    .is_some_and(ParsedContract::has_compatibility)
            }),
            accepted: &accepted,
            path,
            changes,
        };

        let earlier = match changes.compatibility(settings) {
            Some(compatibility) if contracts[1].is_some() => {
                let history = self
                    .options
                    .history
                    .clone()
                    .unwrap_or(compatibility.history);
                self.earlier_versions(history, &item.name, path, &mut diff.problems)?
            }
            _ => Vec::new(),
        };
        let versions: Vec<EarlierVersion<'_>> = earlier
            .iter()
            .map(|TaggedContract { tag, parsed }| EarlierVersion {
                name: tag,
                contract: parsed.located(),
            })
            .collect();

        let owners = |_: &str| {
            policy::owners_of(
                &self.owners,
                [path_before.as_deref(), path_after.as_deref()],
            )
        };
        let judge = CompatibilityJudge {
            settings,
            today: self.options.today,
            make_engine: self.options.make_engine,
            owners: &owners,
        };
        let mut judgement = judge.judge(changes, &versions);
        diff.problems.append(&mut judgement.problems);
        let mut findings = judgement.findings;

        self.point_to_compile_error(path, &mut findings);
        if let Some(contract) = &contracts[1] {
            locate_versions(&mut findings, contract);
        }
        for TaggedContract { tag, parsed } in &earlier {
            if findings
                .iter()
                .any(|finding| finding.against.as_ref() == Some(tag))
            {
                diff.sources_before
                    .insert(parsed.path.to_string(), Arc::clone(&parsed.text));
            }
        }
        if item.kind == ItemKind::Contract {
            self.narrow_spans(&mut findings, diff);
        }

        let [contract_before, contract_after] =
            contracts.map(|parsed| parsed.map(|parsed| parsed.contract));
        diff.items.push(ItemDiff {
            item,
            status,
            path_before: path_before.map(|path| path.to_string()),
            path_after: path_after.map(|path| path.to_string()),
            version_before: contract_before
                .as_ref()
                .and_then(|contract| contract.version),
            version_after: contract_after
                .as_ref()
                .and_then(|contract| contract.version),
            contract_before,
            contract_after,
            bump: judgement.bump,
            findings,
        });
        Ok(())
    }

    /// Replaces the help of the findings if the file at `path` does not compile.
    fn point_to_compile_error(&self, path: &str, findings: &mut [DiffFinding]) {
        if let Some(problem) = self.errors.iter().find(|problem| problem.span.path == path) {
            // The findings may only be consequences of the error, so they should not be approved.
            for finding in findings
                .iter_mut()
                .filter(|finding| !finding.help.is_empty())
            {
                finding.help =
                    format!("fix the file first: {} ({})", problem.message, problem.code);
            }
        }
    }

    /// Narrows the spans of changes inside a nested type to the field that changed.
    fn narrow_spans(&self, findings: &mut [DiffFinding], diff: &WorkspaceDiff) {
        for change in findings.iter_mut().map(|finding| &mut finding.change) {
            let old_text = |path: &str| {
                diff.sources_before
                    .get(path)
                    .or_else(|| self.before.texts.get(path))
            };
            narrow_to_nested_field(&change.part, &mut change.before, old_text);
            narrow_to_nested_field(&change.part, &mut change.after, |path| {
                self.after.texts.get(path)
            });
        }
    }

    /// The tagged versions of a contract that its history includes.
    fn earlier_versions(
        &mut self,
        history: CompatibilityHistory,
        name: &str,
        path: &str,
        problems: &mut Vec<Diagnostic>,
    ) -> Result<Vec<TaggedContract>, RequestError> {
        let (Some(repository), Some(base)) = (&self.pair.repository, &self.pair.base_commit) else {
            return Ok(Vec::new());
        };
        if history == CompatibilityHistory::Last {
            return Ok(Vec::new());
        }

        if let Some((_, tags)) = self.tags.iter().find(|(known, _)| *known == history) {
            return Ok(history::tagged_versions(
                repository, tags, name, path, problems,
            )?);
        }
        let tags = history::tags(repository, &history, base)?;
        let versions = history::tagged_versions(repository, &tags, name, path, problems)?;
        self.tags.push((history, tags));
        Ok(versions)
    }
}

/// Points findings about a missing version bump at the `@version` tag, or else at the contract's
/// name.
fn locate_versions(findings: &mut [DiffFinding], contract: &ParsedContract) {
    for change in findings
        .iter_mut()
        .map(|finding| &mut finding.change)
        .filter(|change| change.rule.id == X006.id)
    {
        let name = &change.item.name;
        let range = contract
            .spans
            .get(&format!("{name}/@version"))
            .or_else(|| contract.spans.get(name));
        change.after = range.map(|range| FileSpan {
            path: contract.path.to_string(),
            range,
        });
    }
}

/// Narrows the location of a type to the nested field that changed.
fn narrow_to_nested_field<'t>(
    part: &str,
    span: &mut Option<FileSpan>,
    text: impl Fn(&str) -> Option<&'t Arc<str>>,
) {
    let (Some(span), Some((_, nested))) = (span, part.split_once('.')) else {
        return;
    };
    let range = std::ops::Range::<usize>::from(span.range);
    let Some(ty) = text(&span.path).and_then(|text| text.get(range.clone())) else {
        return;
    };
    if let Some(found) = find_nested_field(ty, &nested.split('.').collect::<Vec<_>>()) {
        let position = |at: usize| TextSize::try_from(range.start + at).unwrap_or_default();
        span.range = TextRange::new(position(found.start), position(found.end));
    }
}
