//! Read-only requests: hover, completion, definitions, references and symbols.

use crate::lines::Utf16LineIndex;
use crate::project::EditorProject;
use crate::server::LanguageServer;
use lsp_types::{
    CompletionItem, CompletionItemKind, CompletionItemLabelDetails, DocumentSymbolParams, Hover,
    HoverContents, Location, MarkupContent, MarkupKind, ReferenceParams, SymbolKind,
    TextDocumentPositionParams, WorkspaceSymbolParams,
};
use runi_lang::ide::{Completion, OutlineItem, OutlineKind};
use runi_model::diagnostic::TextSize;
use serde_json::{Value, json};

impl LanguageServer {
    fn cursor(
        &self,
        at: &TextDocumentPositionParams,
    ) -> Option<(&EditorProject, String, TextSize)> {
        let (project, path) = self.file(&at.text_document.uri)?;
        let offset = project.lines(&path).offset(at.position);
        Some((project, path, offset))
    }

    pub(crate) fn hover(&self, at: &TextDocumentPositionParams) -> Option<Hover> {
        let (project, path, offset) = self.cursor(at)?;
        let hover = project.analysis.hover(&path, offset, self.host.functions)?;

        let fence = "`".repeat(
            hover
                .code
                .split(|c| c != '`')
                .map(str::len)
                .max()
                .unwrap_or_default()
                .max(2)
                + 1,
        );
        let language = if hover.code.contains("Step:") {
            "runi-feature"
        } else {
            "runi-contract"
        };
        let mut parts = vec![format!("{fence}{language}\n{}\n{fence}", hover.code)];
        parts.extend(hover.notes.iter().map(|note| markdown(note)));

        let contents = HoverContents::Markup(MarkupContent {
            kind: MarkupKind::Markdown,
            value: parts.join("\n\n"),
        });
        Some(Hover {
            contents,
            range: Some(project.lines(&path).range(hover.range)),
        })
    }

    pub(crate) fn completion(
        &self,
        at: &TextDocumentPositionParams,
    ) -> Option<Vec<CompletionItem>> {
        let (project, path, offset) = self.cursor(at)?;
        let found = project
            .analysis
            .completions(&path, offset, self.host.functions)?;
        let range = project.lines(&path).range(found.range);
        let has_columns = self
            .client_has("/capabilities/textDocument/completion/completionItem/labelDetailsSupport");

        let item = |(
            index,
            Completion {
                text,
                kind,
                detail,
                table,
            },
        ): (usize, Completion)| CompletionItem {
            kind: Some(kinds(kind).1),
            label_details: table.clone().filter(|_| has_columns).map(|table| {
                CompletionItemLabelDetails {
                    detail: Some(format!(" {detail}")),
                    description: Some(table),
                }
            }),
            detail: table
                .map(|table| format!("{detail} ({table})"))
                .or(Some(detail))
                .filter(|detail| !detail.is_empty()),
            sort_text: Some(format!("{index:05}")),
            text_edit: Some(lsp_types::TextEdit::new(range, text.clone()).into()),
            label: text,
            ..CompletionItem::default()
        };

        Some(found.items.into_iter().enumerate().map(item).collect())
    }

    pub(crate) fn definition(&self, at: &TextDocumentPositionParams) -> Option<Location> {
        let (project, path, offset) = self.cursor(at)?;
        project
            .locations(&[project.analysis.definition(&path, offset)?])
            .pop()
    }

    pub(crate) fn references(&self, params: &ReferenceParams) -> Option<Vec<Location>> {
        let (project, path, offset) = self.cursor(&params.text_document_position)?;
        Some(project.locations(&project.analysis.references(
            &path,
            offset,
            params.context.include_declaration,
        )))
    }

    pub(crate) fn document_symbols(&self, params: &DocumentSymbolParams) -> Option<Vec<Value>> {
        let uri = &params.text_document.uri;
        let (project, path) = self.file(uri)?;
        let items = project.analysis.outline(&path);
        let lines = project.lines(&path);
        if self.client_has(
            "/capabilities/textDocument/documentSymbol/hierarchicalDocumentSymbolSupport",
        ) {
            return Some(items.iter().map(|item| nested(item, &lines)).collect());
        }
        let all = items
            .iter()
            .flat_map(|item| std::iter::once(item).chain(&item.children));
        Some(
            all.map(|item| flat(item, &Location::new(uri.clone(), lines.range(item.range))))
                .collect(),
        )
    }

    pub(crate) fn workspace_symbols(&self, params: &WorkspaceSymbolParams) -> Vec<Value> {
        let mut symbols = Vec::new();
        for project in self.projects.values() {
            for (path, item) in project.analysis.search(&params.query) {
                symbols.extend(
                    project
                        .locations(&[(path, item.range)])
                        .iter()
                        .map(|location| flat(&item, location)),
                );
            }
        }
        symbols
    }
}

fn nested(item: &OutlineItem, lines: &Utf16LineIndex) -> Value {
    json!({
        "name": item.name,
        "detail": item.detail,
        "kind": kinds(item.kind).0,
        "range": lines.range(item.range),
        "selectionRange": lines.range(item.name_range),
        "children": item.children.iter().map(|child| nested(child, lines)).collect::<Vec<_>>(),
    })
}

fn flat(item: &OutlineItem, location: &Location) -> Value {
    json!({ "name": item.name, "kind": kinds(item.kind).0, "location": location })
}

fn kinds(kind: OutlineKind) -> (SymbolKind, CompletionItemKind) {
    match kind {
        OutlineKind::Contract => (SymbolKind::INTERFACE, CompletionItemKind::INTERFACE),
        OutlineKind::Column => (SymbolKind::FIELD, CompletionItemKind::FIELD),
        OutlineKind::Scenario => (SymbolKind::CLASS, CompletionItemKind::CLASS),
        OutlineKind::Step | OutlineKind::Test => (SymbolKind::METHOD, CompletionItemKind::METHOD),
        OutlineKind::Table => (SymbolKind::VARIABLE, CompletionItemKind::VARIABLE),
        OutlineKind::Keyword => (SymbolKind::KEY, CompletionItemKind::KEYWORD),
        OutlineKind::Argument => (SymbolKind::PROPERTY, CompletionItemKind::PROPERTY),
        OutlineKind::Value => (SymbolKind::CONSTANT, CompletionItemKind::VALUE),
        OutlineKind::Function => (SymbolKind::FUNCTION, CompletionItemKind::FUNCTION),
    }
}

/// Escapes Markdown outside code spans. Otherwise an image in a workspace's docs could make the
/// editor contact a remote server.
fn markdown(text: &str) -> String {
    let parts: Vec<&str> = text.split('`').collect();
    let is_code = |at: usize, part: &str| {
        at % 2 == 1 && at + 1 < parts.len() && !part.is_empty() && !part.contains(['\n', '\r'])
    };
    let mut out = String::new();
    for (at, part) in parts.iter().enumerate() {
        if is_code(at, part) {
            // Two spans that touch would have another delimiter.
            out.extend([if out.ends_with('`') { " `" } else { "`" }, part, "`"]);
        } else {
            part.chars().for_each(|c| {
                out.extend(
                    matches!(c, '\\' | '[' | '<' | '|')
                        .then_some('\\')
                        .into_iter()
                        .chain([c]),
                )
            });
        }
    }
    out
}
