//! Requests that return edits: code actions, rename and formatting.

use crate::commands;
use crate::project::EditorProject;
use crate::server::LanguageServer;
use lsp_types::{
    CodeAction, CodeActionKind, CodeActionParams, DocumentFormattingParams, MessageType, Range,
    RenameParams, TextDocumentPositionParams, TextEdit, Url, WorkspaceEdit,
};
use runi_lang::ide::RenameError;
use runi_model::diagnostic::{Applicability, FileEdit};
use std::collections::HashMap;

pub(crate) const FIX_ALL: &str = "source.fixAll.runi";

#[derive(Debug, thiserror::Error)]
pub(crate) enum RenameRequestError {
    #[error("this is not a contract or a feature of a workspace")]
    UnknownDocument,
    #[error(transparent)]
    Rename(#[from] RenameError),
}

fn workspace_edit(project: &EditorProject, edits: &[FileEdit]) -> WorkspaceEdit {
    let mut changes: HashMap<Url, Vec<TextEdit>> = HashMap::new();
    for in_file in edits.chunk_by(|a, b| a.path == b.path) {
        let Some((uri, lines)) = in_file
            .first()
            .and_then(|edit| Some((project.uri(&edit.path)?, project.lines(&edit.path))))
        else {
            continue;
        };
        changes.entry(uri).or_default().extend(
            in_file
                .iter()
                .map(|edit| lines.edit(edit.range, &edit.text)),
        );
    }
    WorkspaceEdit::new(changes)
}

impl LanguageServer {
    pub(crate) fn formatting(&self, params: &DocumentFormattingParams) -> Option<Vec<TextEdit>> {
        let (project, path) = self.file(&params.text_document.uri)?;
        Some(
            project
                .lines(&path)
                .edits_to(&project.analysis.formatted(&path)?),
        )
    }

    pub(crate) fn prepare_rename(
        &self,
        at: &TextDocumentPositionParams,
    ) -> Result<Range, RenameRequestError> {
        let (project, path) = self
            .file(&at.text_document.uri)
            .ok_or(RenameRequestError::UnknownDocument)?;
        let lines = project.lines(&path);
        Ok(lines.range(
            project
                .analysis
                .renamable(&path, lines.offset(at.position))?,
        ))
    }

    pub(crate) fn rename(
        &mut self,
        params: &RenameParams,
    ) -> Result<WorkspaceEdit, RenameRequestError> {
        let at = &params.text_document_position;
        let (key, path) = self
            .locate(&at.text_document.uri)
            .ok_or(RenameRequestError::UnknownDocument)?;
        let project = self
            .projects
            .get_mut(&key)
            .ok_or(RenameRequestError::UnknownDocument)?;
        let offset = project.lines(&path).offset(at.position);
        let renamed = project.analysis.rename(&path, offset, &params.new_name)?;
        let edit = workspace_edit(project, &renamed.edits);
        if let Some(note) = renamed.note {
            self.show_message(MessageType::INFO, note);
        }
        Ok(edit)
    }

    pub(crate) fn code_actions(&mut self, params: &CodeActionParams) -> Option<Vec<CodeAction>> {
        let uri = &params.text_document.uri;
        let (key, path) = self.locate(uri)?;
        let fixed = self.projects.get_mut(&key)?.analysis.fixed(&path);
        let project = self.projects.get(&key)?;
        let lines = project.lines(&path);
        let is_selected = |range: Range| {
            range.start.line <= params.range.end.line && params.range.start.line <= range.end.line
        };

        let mut actions = Vec::new();
        for found in project.analysis.diagnostics(&path) {
            if !is_selected(lines.range(found.span.text_range().unwrap_or_default())) {
                continue;
            }
            for (index, fix) in found
                .fixes
                .iter()
                .enumerate()
                .filter(|(_, fix)| fix.applicability != Applicability::DisplayOnly)
            {
                let mut letters = fix.title.chars();
                actions.push(CodeAction {
                    title: letters
                        .next()
                        .into_iter()
                        .flat_map(char::to_uppercase)
                        .chain(letters)
                        .collect(),
                    kind: Some(CodeActionKind::QUICKFIX),
                    diagnostics: Some(vec![project.diagnostic(&found, &lines)]),
                    edit: Some(workspace_edit(project, &fix.edits)),
                    is_preferred: Some(index == 0 && fix.applicability == Applicability::Safe),
                    ..CodeAction::default()
                });
            }
        }

        actions.extend(fixed.map(|text| CodeAction {
            title: "Apply all safe fixes in this file".to_owned(),
            kind: Some(CodeActionKind::new(FIX_ALL)),
            edit: Some(WorkspaceEdit::new(HashMap::from([(
                uri.clone(),
                lines.edits_to(&text),
            )]))),
            ..CodeAction::default()
        }));

        // Some editors do not show code lenses.
        if self.client_lacks("/capabilities/textDocument/codeLens") {
            let commands = commands::lenses(project, &path, uri)
                .into_iter()
                .filter(|lens| is_selected(lens.range))
                .filter_map(|lens| lens.command);
            actions.extend(commands.map(|command| CodeAction {
                title: command.title.clone(),
                command: Some(command),
                ..CodeAction::default()
            }));
        }

        if let Some(wanted) = &params.context.only {
            let is_wanted = |kind: &CodeActionKind| {
                wanted
                    .iter()
                    .any(|wanted| kind.as_str().starts_with(wanted.as_str()))
            };
            actions.retain(|action| action.kind.as_ref().is_some_and(is_wanted));
        }

        Some(actions)
    }
}
