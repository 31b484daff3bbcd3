//! Converts named types to contracts and checks them with the compiler. Errors are reported at the
//! matching location in the source.

use super::annotations::{self, AnnotationKind, CodeAnnotation, tag_name};
use super::columns::AnnotatedColumn;
use super::{DeclKind, LineEnds, SourceDeclarations, StructMember, TypeDecl};
use crate::check;
use crate::import::{ImportInput, MAX_DEPTH, MAX_FIELDS, key};
use crate::{ConversionLoss, ImportError, ImportedContracts};
use runi_lang::syntax::write;
use runi_model::contract::Contract;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, TextRange};
use runi_model::diagnostics::interop::{foreign_tag, unwritable};
use runi_model::types::DataType;
use std::collections::BTreeMap;

pub(in crate::import) fn resolve(
    source: SourceDeclarations,
    format: &'static str,
    input: &ImportInput<'_>,
    lines: &LineEnds,
) -> Result<ImportedContracts, ImportError> {
    let SourceDeclarations {
        decls,
        inline,
        losses,
        problems,
    } = source;
    let mut names: BTreeMap<&str, &TypeDecl> = BTreeMap::new();
    for decl in &decls {
        names.entry(&decl.name).or_insert(decl);
    }

    let mut resolver = TypeResolver {
        names,
        inline: &inline,
        path: input.name,
        lines,
        losses,
        problems,
        parts: 0,
        too_large: false,
    };

    let chosen = resolver.select_types(&decls, input.options);
    if chosen.is_empty() && resolver.problems.is_empty() {
        return Err(ImportError::nothing(
            format,
            "the source has no struct that can become a contract",
        ));
    }

    let contracts: Vec<Contract> = chosen
        .into_iter()
        .map(|decl| resolver.contract(decl))
        .collect();
    if resolver.too_large {
        let message = format!(
            "the types have more than {MAX_FIELDS} fields, or are nested more than {MAX_DEPTH} \
             levels deep"
        );
        return Err(ImportError::too_large(format, message));
    }

    let TypeResolver {
        mut losses,
        problems: mut diagnostics,
        ..
    } = resolver;
    if !diagnostics.is_empty() {
        diagnostics.sort_by_key(|problem| problem.span.text_range().map(TextRange::start));
        diagnostics.dedup();
        return Err(ImportError::Source { diagnostics });
    }

    losses.sort_by(|a, b| (a.line, a).cmp(&(b.line, b)));
    losses.dedup();
    Ok(ImportedContracts {
        contracts,
        losses,
        ..ImportedContracts::default()
    })
}

pub(super) struct TypeResolver<'a> {
    pub(super) names: BTreeMap<&'a str, &'a TypeDecl>,
    pub(super) inline: &'a [Vec<StructMember>],
    pub(super) path: &'a str,
    pub(super) lines: &'a LineEnds,
    pub(super) losses: Vec<ConversionLoss>,
    pub(super) problems: Vec<Diagnostic>,
    /// The number of members read so far.
    pub(super) parts: usize,
    pub(super) too_large: bool,
}

/// The range of each column, and of each of its tags.
type ColumnRanges = BTreeMap<String, (TextRange, Vec<(String, TextRange)>)>;

impl<'a> TypeResolver<'a> {
    pub(super) fn add_loss(&mut self, at: &str, range: TextRange, message: impl Into<String>) {
        // Members from other files of the package have an empty range.
        let line = (!range.is_empty()).then(|| self.lines.line_of(range.start()));
        self.losses.push(ConversionLoss {
            at: at.to_owned(),
            message: message.into(),
            line,
        });
    }

    fn contract(&mut self, decl: &'a TypeDecl) -> Contract {
        let DeclKind::Struct(members) = &decl.kind else {
            return Contract::new(&decl.name);
        };

        let mut stack = vec![decl.name.as_str()];
        let mut found = Vec::new();
        self.collect_members(&decl.name, members, false, 0, &mut stack, &mut found);
        let candidates = self.resolve_name_conflicts(found);

        let mut contract_tags: Vec<CodeAnnotation> = decl.annotations.clone();
        let mut fields = Vec::new();
        let mut key_columns = Vec::new();
        let mut origins = ColumnRanges::new();
        for candidate in &candidates {
            let Some(AnnotatedColumn { field, annotations }) =
                self.resolve_column(candidate, &mut stack)
            else {
                continue;
            };

            let tags = annotations
                .iter()
                .filter_map(|annotation| match &annotation.meaning {
                    AnnotationKind::Tag(tag) | AnnotationKind::Implied(tag) => {
                        Some((tag_name(tag).to_owned(), annotation.range))
                    }
                    AnnotationKind::Default(_) => Some(("default".to_owned(), annotation.range)),
                    _ => None,
                });
            origins.insert(field.name.clone(), (candidate.member.range, tags.collect()));
            if annotations
                .iter()
                .any(|annotation| matches!(annotation.meaning, AnnotationKind::Key))
            {
                key_columns.push(field.name.clone());
            }
            contract_tags.extend(
                annotations
                    .into_iter()
                    .filter(|annotation| matches!(annotation.meaning, AnnotationKind::Contract(_))),
            );
            fields.push(field);
        }

        let before = self.problems.len();
        let mut contract = annotations::parse_contract_tags(
            self.path,
            decl.contract.as_ref().unwrap_or(&decl.name),
            &contract_tags,
            &mut self.problems,
        );
        if contract.doc.is_empty() {
            contract.doc = write::prose(&decl.doc);
        }
        contract.fields = fields;
        if !key_columns.is_empty() && !contract.keys.iter().any(|key| key.primary) {
            contract.keys.insert(0, key(key_columns, true));
        }

        if self.problems.len() == before && !self.too_large {
            self.check(decl, &contract, &contract_tags, &origins);
        }
        contract
    }

    /// Checks the contract with the compiler, and reports errors where the source causes them.
    fn check(
        &mut self,
        decl: &TypeDecl,
        contract: &Contract,
        contract_tags: &[CodeAnnotation],
        origins: &ColumnRanges,
    ) {
        // Unknown types were already reported.
        if contract
            .fields
            .iter()
            .any(|field| contains_unknown(&field.ty))
        {
            return;
        }

        let errors = match check::find_errors(contract) {
            Ok(errors) => errors,
            Err(error) => {
                let column = error
                    .at
                    .split_once('.')
                    .and_then(|(_, column)| origins.get(column));
                let range = column.map_or(decl.range, |(range, _)| *range);
                self.problems.push(unwritable(
                    DiagnosticSpan::range(self.path, range),
                    &error.at,
                    &error.why,
                ));
                return;
            }
        };

        for (item, problem) in errors {
            let mut steps = item.as_deref().unwrap_or_default().split('/').skip(1);
            let range = match (steps.next(), steps.next(), steps.next()) {
                (Some("field"), Some(column), tag) => origins.get(column).map(|(range, tags)| {
                    let tag = tag.and_then(|tag| {
                        tags.iter()
                            .find(|(name, _)| tag.strip_prefix('@') == Some(name.as_str()))
                    });
                    tag.map_or(*range, |(_, range)| *range)
                }),
                (Some(item), ..) => {
                    let name = item
                        .trim_start_matches('@')
                        .split('#')
                        .next()
                        .unwrap_or_default();
                    let same = |annotation: &&CodeAnnotation| {
                        matches!(
                            &annotation.meaning,
                            AnnotationKind::Contract(tag) if tag_name(tag) == name
                        )
                    };
                    contract_tags
                        .iter()
                        .find(same)
                        .map(|annotation| annotation.range)
                }
                _ => None,
            };
            let span = DiagnosticSpan::range(self.path, range.unwrap_or(decl.range));
            self.problems.push(foreign_tag(span, &problem));
        }
    }
}

fn contains_unknown(ty: &DataType) -> bool {
    match ty {
        DataType::Unknown => true,
        DataType::List(item) => contains_unknown(item),
        DataType::Map(key, value) => contains_unknown(key) || contains_unknown(value),
        DataType::Struct(parts) => parts.iter().any(|(_, ty)| contains_unknown(ty)),
        _ => false,
    }
}
