//! Code completion. The surrounding text is usually incomplete, so the token before the word
//! determines the candidates.

use super::document::{EditorDocument, arguments, child_text, tag_name, tokens, words};
use super::scope::{SqlScope, VisibleTable, sql_name, table_of};
use super::{OutlineKind, SqlFunctionExamples, WorkspaceAnalysis, vocabulary};
use crate::ast::{ParamType, ScenarioDef};
use crate::check::WorkspaceLookup;
use crate::lower::FileItems;
use crate::syntax::tags::{TagForm, TagPosition, form_of, tags_at};
use crate::syntax::{SyntaxKind, SyntaxNode, SyntaxToken};
use rowan::{TextRange, TextSize};
use runi_model::ir::ConnectorType;
use runi_model::types;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Completions {
    /// The text that an item replaces.
    pub range: TextRange,
    /// The most likely ones come first, and the columns of a table are together.
    pub items: Vec<Completion>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Completion {
    pub text: String,
    pub kind: OutlineKind,
    /// A type or a short description.
    pub detail: String,
    /// The table of a column.
    pub table: Option<String>,
}

impl WorkspaceAnalysis {
    /// The completions at a byte offset in the file at `path`.
    #[must_use]
    pub fn completions(
        &self,
        path: &str,
        offset: TextSize,
        functions: impl FnOnce() -> SqlFunctionExamples,
    ) -> Option<Completions> {
        let document = self.document(path)?;

        let before = document
            .text
            .get(..usize::from(offset))?
            .trim_end_matches(|c: char| c.is_alphanumeric() || c == '_');
        let is_tag = before
            .strip_suffix('@')
            .is_some_and(|rest| rest.is_empty() || rest.ends_with(char::is_whitespace));
        let before = before
            .strip_suffix(if is_tag { '@' } else { '$' })
            .unwrap_or(before);

        let range = TextRange::new(TextSize::of(before), offset);
        let line = before
            .rsplit(['\n', '\r'])
            .next()
            .unwrap_or_default()
            .trim_start();

        let mut completer = Completer {
            document: &document,
            offset,
            items: Vec::new(),
        };

        let current = document.token_before(offset);
        let is_inside = current
            .as_ref()
            .is_some_and(|token| offset < token.text_range().end());
        match current.map(|token| token.kind()) {
            Some(SyntaxKind::CodeSpan) if is_inside => completer.sql(None, None, functions()),
            Some(
                SyntaxKind::Comment
                | SyntaxKind::SqlComment
                | SyntaxKind::Docstring
                | SyntaxKind::Prose
                | SyntaxKind::Cell,
            ) => {}
            Some(
                SyntaxKind::SingleQuoted
                | SyntaxKind::DoubleQuoted
                | SyntaxKind::CodeSpan
                | SyntaxKind::Number,
            ) => {}
            _ if is_tag => completer.tags(line),
            _ => {
                let earlier = tokens(&document.tree)
                    .take_while(|token| token.text_range().end() <= range.start());
                completer.after(
                    earlier.filter(|token| !token.kind().is_trivia()).last(),
                    line,
                    functions,
                );
            }
        }

        Some(Completions {
            range,
            items: completer.items,
        })
    }
}

struct Completer<'d> {
    document: &'d EditorDocument<'d>,
    offset: TextSize,
    items: Vec<Completion>,
}

impl<'d> Completer<'d> {
    fn add(&mut self, kind: OutlineKind, text: impl Into<String>, detail: impl Into<String>) {
        self.items.push(Completion {
            text: text.into(),
            kind,
            detail: detail.into(),
            table: None,
        });
    }

    fn add_all(&mut self, kind: OutlineKind, texts: impl IntoIterator<Item = impl Into<String>>) {
        texts.into_iter().for_each(|text| self.add(kind, text, ""));
    }

    fn columns(&mut self, table: &VisibleTable) {
        for column in &table.columns {
            let text = sql_name(&column.name);
            let detail = format!(
                "{}{}",
                column.ty,
                if column.sensitive.is_empty() {
                    ""
                } else {
                    ", sensitive"
                }
            );
            self.items.push(Completion {
                text,
                kind: OutlineKind::Column,
                detail,
                table: Some(table.name.clone()),
            });
        }
    }

    /// The last item that begins before the cursor. Its own range ends with its last token.
    fn item(&self) -> Option<SyntaxNode> {
        self.document
            .tree
            .children()
            .take_while(|item| item.text_range().start() < self.offset)
            .filter(is_item)
            .last()
    }

    fn scenario(&self) -> Option<&'d ScenarioDef> {
        let start = self.item()?.text_range().start();
        self.document
            .feature()?
            .scenarios
            .iter()
            .find(|scenario| scenario.range.start() == start)
    }

    fn tags(&mut self, line: &str) {
        let positions: &[TagPosition] = match self.item().map(|item| item.kind()) {
            Some(SyntaxKind::Contract) if line.is_empty() || line.starts_with('@') => {
                &[TagPosition::Contract]
            }
            Some(SyntaxKind::Contract) => &[TagPosition::Field],
            Some(SyntaxKind::Scenario) => {
                &[TagPosition::Step, TagPosition::Scenario, TagPosition::Above]
            }
            Some(SyntaxKind::StepDef) => {
                // The other tags of steps belong in scenarios.
                ["when", "then", "do", "on_fail"]
                    .into_iter()
                    .for_each(|name| self.tag(name));
                &[TagPosition::Above]
            }
            _ => &[TagPosition::Above],
        };
        positions
            .iter()
            .flat_map(|position| tags_at(*position))
            .for_each(|name| self.tag(name));
    }

    fn tag(&mut self, name: &str) {
        let text = format!("@{name}");
        if self.items.iter().all(|item| item.text != text) {
            self.add(
                OutlineKind::Keyword,
                text,
                vocabulary::tag(name).map_or("", |tag| tag.meaning),
            );
        }
    }

    /// `previous` is the token before the word, and `line` the text before it in its line.
    fn after(
        &mut self,
        previous: Option<SyntaxToken>,
        line: &str,
        functions: impl FnOnce() -> SqlFunctionExamples,
    ) {
        let Some((previous, parent)) =
            previous.and_then(|token| Some((token.clone(), token.parent()?)))
        else {
            return self.keywords();
        };

        let above = |kind: SyntaxKind| parent.ancestors().find(|node| node.kind() == kind);
        let closes_list =
            previous.kind() == SyntaxKind::RParen && parent.kind() == SyntaxKind::ArgList;
        if let Some(tag) = above(SyntaxKind::Tag) {
            if above(SyntaxKind::ArgList).is_some() && !closes_list {
                return self.argument(&tag, &previous);
            }
            if form_of(&tag_name(&tag)) == Some(TagForm::Body) || above(SyntaxKind::Route).is_some()
            {
                let qualifier = previous.prev_token().filter(|_| previous.text() == ".");
                let qualifier = qualifier.map(|token| crate::syntax::text::unquote(token.text()));
                self.sql(Some(&tag), qualifier.as_deref(), functions());
            }
        }

        if line.is_empty() {
            return self.keywords();
        }

        let declared = parent
            .parent()
            .map(|node| node.kind())
            .filter(|_| parent.kind() == SyntaxKind::Name);
        if parent.kind() == SyntaxKind::Type && line.trim_end().ends_with("table<") {
            self.add_all(OutlineKind::Contract, self.document.lookup.contract_names());
        } else if parent.kind() == SyntaxKind::ParamDecl && previous.kind() == SyntaxKind::Colon {
            self.add_all(
                OutlineKind::Value,
                types::NAMES.iter().copied().chain(["column", "table"]),
            );
        } else if matches!(declared, Some(SyntaxKind::Field | SyntaxKind::ColumnDecl))
            || parent.kind() == SyntaxKind::Type
                && matches!(
                    previous.kind(),
                    SyntaxKind::Less | SyntaxKind::Comma | SyntaxKind::Colon
                )
        {
            self.add_all(OutlineKind::Value, types::NAMES.iter().copied());
        }
    }

    fn keywords(&mut self) {
        let words: &[&str] = match self.document.feature() {
            None => &["Contract:"],
            Some(feature) if feature.name.is_none() => &["Feature:"],
            Some(_) => &[
                "Scenario:",
                "Step:",
                "Examples:",
                "Given",
                "When",
                "Then",
                "And",
            ],
        };
        self.add_all(OutlineKind::Keyword, words.iter().copied());
    }

    fn argument(&mut self, node: &SyntaxNode, previous: &SyntaxToken) {
        let tag = tag_name(node);
        let given = arguments(node);
        let value_of = |wanted: &str| {
            given
                .iter()
                .find(|(name, ..)| name == wanted)
                .map(|(_, value, _)| value.as_str())
        };

        let used = self.scenario().and_then(|scenario| {
            let step = scenario
                .steps
                .iter()
                .find(|step| step.range.start() == node.text_range().start())?;
            self.document.definition_of(scenario, step)
        });
        let params = used.as_ref().map_or(&[][..], |entry| &entry.params);

        if previous.kind() == SyntaxKind::Eq {
            let Some((name, _)) = previous
                .parent()
                .and_then(|arg| child_text(&arg, SyntaxKind::Name))
            else {
                return;
            };
            return self.value(
                &tag,
                &name,
                params
                    .iter()
                    .find(|param| param.name == name)
                    .map(|param| &param.ty),
            );
        }

        if tag == "references" && previous.text() == "." {
            let entry = previous
                .prev_token()
                .and_then(|name| self.document.lookup.contract(name.text()));
            return entry.iter().for_each(|entry| {
                self.columns(&table_of(
                    entry.binding.contract.name.clone(),
                    &entry.binding.contract,
                ))
            });
        }

        match (tag.as_str(), previous.kind()) {
            ("references", SyntaxKind::Comma) => {
                self.add_all(OutlineKind::Contract, self.document.lookup.contract_names())
            }
            (_, SyntaxKind::LParen) | ("key" | "unique", SyntaxKind::Comma) => {
                self.value(&tag, "", None)
            }
            (_, SyntaxKind::Comma) => {}
            _ => return,
        }

        for param in params
            .iter()
            .filter(|param| value_of(&param.name).is_none())
        {
            self.add(
                OutlineKind::Argument,
                format!("{}=", param.name),
                param.ty.to_string(),
            );
        }

        let of_type = value_of("type")
            .and_then(ConnectorType::find)
            .into_iter()
            .flat_map(|ty| ty.arguments)
            .map(|(name, _)| *name);
        let names = of_type.chain(
            vocabulary::tag(&tag)
                .into_iter()
                .flat_map(|tag| tag.arguments.split_whitespace()),
        );
        self.add_all(
            OutlineKind::Argument,
            names
                .filter(|name| value_of(name).is_none())
                .map(|name| format!("{name}=")),
        );
    }

    /// `param` is the type of the argument if it is a parameter of a reusable step.
    fn value(&mut self, tag: &str, argument: &str, param: Option<&ParamType>) {
        let document = self.document;
        self.add_all(OutlineKind::Value, vocabulary::values(tag, argument));

        match (tag, argument, param) {
            ("source" | "sink" | "materialize", "contract", _) | ("contract", "", _) => {
                self.add_all(OutlineKind::Contract, document.lookup.contract_names())
            }
            ("source" | "sink", "connection", _) => self.add_all(
                OutlineKind::Value,
                document.lookup.environment().connections.keys(),
            ),
            ("source", "", _) => {
                self.add_all(OutlineKind::Table, document.workspace.dataset_names());
            }
            ("herd", "", _) => self.add_all(OutlineKind::Value, document.lookup.herd_names()),
            ("step", "name", _) => self.add_all(OutlineKind::Step, document.lookup.step_names()),
            ("step", "domain", _) => {
                let step = self.scenario().and_then(|scenario| {
                    scenario
                        .steps
                        .iter()
                        .rfind(|step| step.range.start() < self.offset)
                });
                let entries = step
                    .map(|step| document.lookup.steps(&step.name.value))
                    .unwrap_or_default();
                self.add_all(
                    OutlineKind::Value,
                    entries.iter().filter_map(|entry| entry.key.domain.clone()),
                );
            }
            ("golden", "sink", _) => self.add_all(
                OutlineKind::Table,
                self.scenario()
                    .map(ScenarioDef::sink_names)
                    .unwrap_or_default(),
            ),
            ("quality" | "golden", "of", _) => {
                self.add_all(
                    OutlineKind::Table,
                    self.scenario()
                        .into_iter()
                        .flat_map(|scenario| &scenario.sources)
                        .map(|source| source.view()),
                );
            }
            ("step", "from", _) | (_, _, Some(ParamType::Table(_))) => {
                self.with_scope(|this, scope| {
                    this.add_all(
                        OutlineKind::Table,
                        scope.earlier.iter().map(|table| &table.name),
                    )
                });
            }
            (_, _, Some(ParamType::Column(_)))
            | ("key" | "unique" | "references" | "release", "", _)
            | ("key" | "unique", "order", _)
            | ("window" | "freshness", "on", _)
            | ("sink" | "window", "by" | "partition", _)
            | ("sink" | "materialize", "key", _)
            | ("materialize", "since", _)
            | ("min_group", "of", _)
            | ("renamed_from", "to", _) => self.with_scope(|this, scope| {
                scope
                    .input
                    .into_iter()
                    .for_each(|table| this.columns(table))
            }),
            _ => {}
        }
    }

    /// Calls `work` with what can be seen at the cursor.
    fn with_scope(&mut self, work: impl FnOnce(&mut Self, SqlScope<'_>)) {
        let (document, offset) = (self.document, self.offset);
        let Some(item) = self.item() else { return };

        if let Some(scenario) = self.scenario() {
            let tables = document.tables(scenario, true);
            let steps = scenario
                .steps
                .iter()
                .filter(|step| step.range.start() < offset)
                .count();
            let line = item
                .children()
                .take_while(|line| line.text_range().start() < offset)
                .last();
            let tag = line.map(|line| tag_name(&line)).unwrap_or_default();

            let scope = match steps.checked_sub(1) {
                Some(index)
                    if tag == "step" || tags_at(TagPosition::Step).any(|name| name == tag) =>
                {
                    SqlScope::of_step(&tables, scenario, index)
                }
                // A check in a `Then` line sees the rows that reach the sinks.
                _ if tag.is_empty() => SqlScope::after(&tables, scenario, scenario.steps.len()),
                _ => SqlScope::after(&tables, scenario, steps),
            };
            return work(self, scope);
        }

        match &document.model.items {
            FileItems::Feature(feature) => {
                let Some(step) = feature
                    .steps
                    .iter()
                    .find(|step| step.range == item.text_range())
                else {
                    return;
                };
                work(
                    self,
                    SqlScope::of_definition(&document.tables_of_step(step)),
                );
            }
            FileItems::Contracts(file) => {
                let (name, _) = child_text(&item, SyntaxKind::Name).unwrap_or_default();
                let table = file
                    .contracts
                    .iter()
                    .find(|contract| contract.name == name)
                    .map(|contract| table_of(name.clone(), contract));
                work(
                    self,
                    SqlScope {
                        earlier: &[],
                        input: table.as_ref(),
                        output: None,
                    },
                );
            }
        }
    }

    /// `tag` has the SQL, unless this is in a code span. `qualifier` is the name before a dot.
    fn sql(
        &mut self,
        tag: Option<&SyntaxNode>,
        qualifier: Option<&str>,
        functions: SqlFunctionExamples,
    ) {
        if tag.is_some_and(|tag| tag_name(tag) == "assert") {
            self.add_all(OutlineKind::Function, ["read", "valid", "invalid", "rows"]);
            return self.with_scope(|this, scope| {
                this.add_all(
                    OutlineKind::Table,
                    scope.earlier.iter().map(|table| &table.name),
                )
            });
        }

        let body = tag.and_then(|tag| {
            tag.descendants()
                .find(|node| node.kind() == SyntaxKind::Body)
        });
        let words = body
            .map(|body| words(&body.to_string(), body.text_range().start()))
            .unwrap_or_default();
        let is_query = words.iter().any(|word| word.is("select"));
        let offset = self.offset;
        let wants_table = is_query
            && words
                .iter()
                .rfind(|word| word.range.end() < offset)
                .is_some_and(|word| word.is("from") || word.is("join"));

        self.with_scope(|this, scope| {
            let read = scope.read_by(&words);
            if let Some(qualifier) = qualifier {
                return scope
                    .qualified(qualifier, &read)
                    .into_iter()
                    .for_each(|table| this.columns(table));
            }

            if is_query && !wants_table {
                let mut tables: Vec<&VisibleTable> = read.iter().map(|read| read.table).collect();
                tables.dedup_by(|a, b| a.name == b.name);
                if tables.is_empty() {
                    tables.extend(scope.earlier.iter().rev());
                }
                tables.into_iter().for_each(|table| this.columns(table));
            }

            if is_query {
                return this.add_all(
                    OutlineKind::Table,
                    scope.earlier.iter().map(|table| sql_name(&table.name)),
                );
            }

            scope
                .input
                .into_iter()
                .for_each(|table| this.columns(table));
            if let Some(output) = scope.output {
                let is_new =
                    |name: &str| scope.input.is_none_or(|input| input.column(name).is_none());
                let columns = output
                    .columns
                    .iter()
                    .filter(|column| is_new(&column.name))
                    .cloned()
                    .collect();
                this.columns(&VisibleTable {
                    name: output.name.clone(),
                    columns,
                });
            }
        });

        if qualifier.is_none() && !wants_table {
            let of_plugins = self
                .document
                .lookup
                .environment()
                .plugins
                .iter()
                .flat_map(|plugin| &plugin.functions);
            let of_plugins: Vec<_> = of_plugins
                .map(|function| (function.name.clone(), Some(function.usage())))
                .collect();
            functions
                .into_iter()
                .chain(of_plugins)
                .for_each(|(name, usage)| {
                    self.add(OutlineKind::Function, name, usage.unwrap_or_default())
                });
        }
    }
}

fn is_item(node: &SyntaxNode) -> bool {
    matches!(
        node.kind(),
        SyntaxKind::Feature | SyntaxKind::Contract | SyntaxKind::Scenario | SyntaxKind::StepDef
    )
}
