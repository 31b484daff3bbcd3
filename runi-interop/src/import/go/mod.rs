//! Imports Go structs. The files are parsed by `tree-sitter`, so they need not compile.

mod facts;
mod keywords;
mod package;
mod tags;
mod types;
mod validate;

use super::code::{
    self, AnnotationKind, CodeAnnotation, DeclKind, LineEnds, SourceDeclarations, SourceType,
    StructMember, TypeDecl,
};
use super::{ImportInput, MAX_DEPTH};
use crate::{ImportError, ImportedContracts};
use facts::GoFileFacts;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, TextRange};
use runi_model::diagnostics::interop::FOREIGN_UNREADABLE;
use tree_sitter::{Node, Parser, Tree};

const FORMAT: &str = "Go";

/// Imports the structs of a file. They can use types from other files of the package.
pub(super) fn import(input: &ImportInput<'_>) -> Result<ImportedContracts, ImportError> {
    let text = &*super::text(FORMAT, input.bytes)?;
    let tree =
        parse(text).ok_or_else(|| ImportError::unreadable(FORMAT, "the parser failed", None))?;
    if let Some(node) = first_error(&tree) {
        let span = DiagnosticSpan::range(
            input.name,
            code::range(
                node.start_byte(),
                node.end_byte().min(node.start_byte() + 80),
            ),
        );
        let message = if node.is_missing() {
            format!("`{}` is missing", node.kind())
        } else {
            "invalid Go syntax".to_owned()
        };
        return Err(ImportError::Source {
            diagnostics: vec![Diagnostic::new(&FOREIGN_UNREADABLE, span, message)],
        });
    }

    let lines = LineEnds::new(text);
    let mut reader = GoReader::new(text, input.name);
    reader.read_file(tree.root_node());
    let GoReader {
        mut source,
        mut facts,
        ..
    } = reader;

    package::add_other_files(
        &mut source,
        &mut facts,
        input,
        package_name(tree.root_node(), text),
    );
    facts.apply(&mut source);
    code::resolve(source, FORMAT, input, &lines)
}

fn parse(text: &str) -> Option<Tree> {
    let mut parser = Parser::new();
    parser.set_language(&tree_sitter_go::LANGUAGE.into()).ok()?;
    parser.parse(text, None)
}

/// The first syntax error.
fn first_error(tree: &Tree) -> Option<Node<'_>> {
    let mut cursor = tree.walk();
    loop {
        let node = cursor.node();
        if node.is_error() || node.is_missing() {
            return Some(node);
        }
        // Skip subtrees without errors.
        if node.has_error() && cursor.goto_first_child() {
            continue;
        }
        while !cursor.goto_next_sibling() {
            if !cursor.goto_parent() {
                return None;
            }
        }
    }
}

fn package_name<'t>(root: Node<'_>, text: &'t str) -> &'t str {
    let mut cursor = root.walk();
    let clause = root
        .named_children(&mut cursor)
        .find(|node| node.kind() == "package_clause");
    clause
        .and_then(|clause| clause.named_child(0))
        .and_then(|name| text.get(name.byte_range()))
        .unwrap_or_default()
}

struct GoReader<'t> {
    text: &'t str,
    path: &'t str,
    source: SourceDeclarations,
    facts: GoFileFacts,
    /// The types that the current struct embeds.
    embedded_types: Vec<SourceType>,
    depth: usize,
}

impl<'t> GoReader<'t> {
    fn new(text: &'t str, path: &'t str) -> Self {
        Self {
            text,
            path,
            source: SourceDeclarations::default(),
            facts: GoFileFacts::default(),
            embedded_types: Vec::new(),
            depth: 0,
        }
    }

    fn text_of(&self, node: Node<'_>) -> &'t str {
        self.text.get(node.byte_range()).unwrap_or_default()
    }

    fn range_of(node: Node<'_>) -> TextRange {
        code::range(node.start_byte(), node.end_byte())
    }

    fn read_file(&mut self, root: Node<'_>) {
        let mut cursor = root.walk();
        let mut comments = DocComments::default();
        for node in root.named_children(&mut cursor) {
            match node.kind() {
                "comment" => comments.add(self.text_of(node), node),
                "type_declaration" => self.add_declaration(node, &mut comments),
                "const_declaration" => self.add_constants(node),
                "method_declaration" => self.add_method(node),
                _ => {}
            }
            if node.kind() != "comment" {
                comments.clear();
            }
        }
    }

    fn add_declaration(&mut self, node: Node<'_>, above: &mut DocComments<'t>) {
        let mut cursor = node.walk();
        let mut comments = std::mem::take(above);
        for spec in node.named_children(&mut cursor) {
            match spec.kind() {
                "comment" => comments.add(self.text_of(spec), spec),
                "type_spec" | "type_alias" => {
                    let (doc, annotations) = comments.read(spec);
                    self.add_type(spec, doc, annotations);
                    comments.clear();
                }
                _ => {}
            }
        }
    }

    fn add_type(&mut self, spec: Node<'_>, doc: String, annotations: Vec<CodeAnnotation>) {
        let (Some(name), Some(ty)) = (
            spec.child_by_field_name("name"),
            spec.child_by_field_name("type"),
        ) else {
            return;
        };

        let kind = if spec.child_by_field_name("type_parameters").is_some() {
            DeclKind::Other("a generic type")
        } else {
            match ty.kind() {
                "struct_type" => {
                    let members = self.members(ty);
                    let embedded = std::mem::take(&mut self.embedded_types);
                    self.facts
                        .embedded_types
                        .insert(self.text_of(name).to_owned(), embedded);
                    DeclKind::Struct(members)
                }
                "interface_type" => DeclKind::Other("an interface"),
                "function_type" => DeclKind::Other("a function"),
                "channel_type" => DeclKind::Other("a channel"),
                _ => DeclKind::Alias(self.source_type(ty)),
            }
        };

        let range = Self::range_of(name);
        let name = self.text_of(name).to_owned();
        let (names, annotations): (Vec<CodeAnnotation>, Vec<CodeAnnotation>) = annotations
            .into_iter()
            .partition(|annotation| matches!(annotation.meaning, AnnotationKind::Name(_)));
        let contract = names.into_iter().find_map(|annotation| {
            if let AnnotationKind::Name(name) = annotation.meaning {
                Some(name)
            } else {
                None
            }
        });

        self.source.decls.push(TypeDecl {
            name,
            contract,
            range,
            doc,
            annotations,
            kind,
            is_from_other_file: false,
        });
    }

    /// `const ( Buy Side = "buy" … )`, and `const Buy = Side("buy")`.
    fn add_constants(&mut self, node: Node<'_>) {
        let mut cursor = node.walk();
        for spec in node
            .named_children(&mut cursor)
            .filter(|spec| spec.kind() == "const_spec")
        {
            let Some(values) = spec.child_by_field_name("value") else {
                continue;
            };

            let mut inner = values.walk();
            for value in values.named_children(&mut inner) {
                let (ty, literal) = match (spec.child_by_field_name("type"), value.kind()) {
                    (Some(ty), _) => (ty, Some(value)),
                    (None, "call_expression" | "type_conversion_expression") => {
                        let Some(ty) = value
                            .child_by_field_name("function")
                            .or_else(|| value.child_by_field_name("type"))
                        else {
                            continue;
                        };
                        let operand = value.child_by_field_name("operand");
                        (
                            ty,
                            operand.or_else(|| {
                                value
                                    .child_by_field_name("arguments")
                                    .and_then(|list| list.named_child(0))
                            }),
                        )
                    }
                    _ => continue,
                };
                let Some(text) =
                    literal.and_then(|literal| tags::string_value(self.text_of(literal)))
                else {
                    continue;
                };

                let values = self
                    .facts
                    .constants
                    .entry(self.text_of(ty).to_owned())
                    .or_default();
                if !values.contains(&text) {
                    values.push(text);
                }
            }
        }
    }

    fn add_method(&mut self, node: Node<'_>) {
        let name = node
            .child_by_field_name("name")
            .map(|name| self.text_of(name))
            .unwrap_or_default();
        if matches!(name, "MarshalJSON" | "MarshalText") {
            let receiver = node
                .child_by_field_name("receiver")
                .map(|list| self.text_of(list))
                .unwrap_or_default();
            let ty = receiver
                .trim_matches(['(', ')'])
                .rsplit([' ', '*'])
                .next()
                .unwrap_or_default();
            self.facts.marshaled_types.insert(ty.to_owned());
        }
    }

    fn members(&mut self, ty: Node<'_>) -> Vec<StructMember> {
        self.depth += 1;
        let mut members = Vec::new();
        if self.depth <= MAX_DEPTH {
            let mut cursor = ty.walk();
            for list in ty
                .named_children(&mut cursor)
                .filter(|list| list.kind() == "field_declaration_list")
            {
                let mut inner = list.walk();
                let mut comments = DocComments::default();
                let mut last_row = usize::MAX;
                for field in list.named_children(&mut inner) {
                    match field.kind() {
                        "comment" if field.start_position().row == last_row => {
                            if let Some(member) = members
                                .last_mut()
                                .filter(|member: &&mut StructMember| member.doc.is_empty())
                            {
                                member.doc = comment_text(self.text_of(field));
                            }
                        }
                        "comment" => comments.add(self.text_of(field), field),
                        "field_declaration" => {
                            let (doc, _) = comments.read(field);
                            self.add_field(field, &doc, &mut members);
                            comments.clear();
                            last_row = field.end_position().row;
                        }
                        _ => {}
                    }
                }
            }
        }

        self.depth -= 1;
        members
    }

    fn add_field(&mut self, field: Node<'_>, doc: &str, members: &mut Vec<StructMember>) {
        let Some(ty) = field.child_by_field_name("type") else {
            return;
        };
        let mut cursor = field.walk();
        let mut names: Vec<Node<'_>> = field
            .children_by_field_name("name", &mut cursor)
            .filter(Node::is_named)
            .collect();
        let embedded = names.is_empty();
        if embedded {
            // An embedded field has the name of its type, without the package.
            let named = if ty.kind() == "generic_type" {
                ty.child_by_field_name("type").unwrap_or(ty)
            } else {
                ty
            };
            names.push(named.child_by_field_name("name").unwrap_or(named));
        }

        let mut source_type = self.source_type(ty);
        let mut pointer = field.walk();
        if embedded
            && field
                .children(&mut pointer)
                .any(|child| child.kind() == "*")
        {
            source_type = SourceType::optional(source_type);
        }
        // Fields of anonymous structs are at a greater depth.
        if embedded && self.depth == 1 {
            self.embedded_types.push(source_type.clone());
        }

        let tag = field.child_by_field_name("tag");
        for name in names {
            let range = Self::range_of(name);
            let word = self.text_of(name);
            // `encoding/json` ignores unexported fields, but not the exported fields of an
            // unexported embedded struct.
            if !embedded && !word.starts_with(char::is_uppercase) {
                continue;
            }

            let mut member = StructMember {
                column: word.to_owned(),
                renamed: false,
                name: word.to_owned(),
                range,
                source_type: source_type.clone(),
                optional: false,
                flatten: embedded,
                annotations: Vec::new(),
                doc: doc.to_owned(),
            };
            let skipped = tag.is_some_and(|tag| {
                !tags::read(
                    self.path,
                    self.text_of(tag),
                    tag.start_byte(),
                    &mut member,
                    &mut self.source.problems,
                )
            });
            if !skipped {
                members.push(member);
            }
        }
    }
}

/// The comments directly above a declaration.
#[derive(Default)]
struct DocComments<'t> {
    lines: Vec<(&'t str, usize)>,
    /// The row after the last one.
    next: usize,
}

impl<'t> DocComments<'t> {
    fn add(&mut self, text: &'t str, node: Node<'_>) {
        if node.start_position().row > self.next {
            self.clear();
        }
        self.lines.push((text, node.start_byte()));
        self.next = node.end_position().row + 1;
    }

    fn clear(&mut self) {
        self.lines.clear();
    }

    /// The documentation of a node, and the tags from its `//runi:` lines.
    fn read(&self, node: Node<'_>) -> (String, Vec<CodeAnnotation>) {
        if node.start_position().row > self.next {
            return Default::default();
        }

        let (mut doc, mut annotations) = (Vec::new(), Vec::new());
        for (text, start) in &self.lines {
            if let Some(directive) = text.strip_prefix("//runi:") {
                let start = start + "//runi:".len();
                if directive.starts_with('@') {
                    // `//runi:@…` contains a tag in contract syntax.
                    annotations.push(CodeAnnotation {
                        meaning: AnnotationKind::Contract(directive.trim_end().to_owned()),
                        range: code::range(start, start + directive.len()),
                    });
                    continue;
                }
                annotations.extend(keywords::parse_keywords(directive).into_iter().map(
                    |(word, value, at)| {
                        let meaning: AnnotationKind = code::contract_keyword(&word, &value);
                        CodeAnnotation {
                            meaning,
                            range: code::range(start + at.start, start + at.end),
                        }
                    },
                ));
            } else if !is_directive(text) {
                doc.push(comment_text(text));
            }
        }

        (doc.join("\n"), annotations)
    }
}

/// Whether a comment is an instruction for a tool, such as `//go:generate` or `//nolint`.
fn is_directive(text: &str) -> bool {
    let word = text.strip_prefix("//").unwrap_or_default();
    let end = word
        .find(|c: char| !c.is_ascii_lowercase() && !c.is_ascii_digit())
        .unwrap_or(word.len());
    end > 0
        && (word.get(end..).is_some_and(|rest| rest.starts_with(':')) || word.starts_with("nolint"))
}

fn comment_text(comment: &str) -> String {
    if let Some(line) = comment.strip_prefix("//") {
        return line.strip_prefix(' ').unwrap_or(line).trim_end().to_owned();
    }
    let inner = comment
        .strip_prefix("/*")
        .and_then(|rest| rest.strip_suffix("*/"))
        .unwrap_or(comment);
    inner
        .lines()
        .map(|line| line.trim().trim_start_matches('*').trim())
        .collect::<Vec<_>>()
        .join("\n")
        .trim()
        .to_owned()
}
