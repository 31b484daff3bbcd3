//! The macros, documentation blocks and variables of a project and its packages.

use super::context::FUNCTIONS;
use crate::dbt::DbtDialect;
use crate::dbt::report::ProjectLocation;
use regex::{Captures, Regex};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The name of a macro in its own template. With its real name, it would call itself without the
/// handling of `return`.
pub(super) const ENTRY: &str = "__macro";

const BUILT_IN: [(&str, &str); 3] = [
    ("dbt", include_str!("dbt.jinja")),
    ("dbt_utils", include_str!("dbt_utils.jinja")),
    ("dbt_date", include_str!("dbt_date.jinja")),
];

#[derive(Debug, Clone)]
pub(super) struct JinjaMacro {
    /// Empty for a macro that is built in.
    pub(super) file: String,
    /// The number of lines above it.
    pub(super) line: usize,
    template: String,
}

#[derive(Debug, Clone)]
pub(in crate::dbt) struct MacroLibrary {
    pub(super) project: String,
    pub(super) dialect: DbtDialect,
    pub(in crate::dbt) target: String,
    pub(super) docs: BTreeMap<String, String>,
    pub(in crate::dbt) variables: BTreeMap<String, serde_json::Value>,
    /// By package and name. Each macro is a template of its own, so a mistake in one affects only
    /// its callers.
    packages: BTreeMap<String, BTreeMap<String, JinjaMacro>>,
}

impl MacroLibrary {
    pub(in crate::dbt) fn new(project: &str, dialect: DbtDialect, target: String) -> Self {
        let (docs, variables, packages) = Default::default();
        let mut library = Self {
            project: project.to_owned(),
            dialect,
            target,
            docs,
            variables,
            packages,
        };
        for (package, code) in BUILT_IN {
            library.add(package, "", code);
        }
        library
    }

    /// Adds the blocks of a file. Built-in macros stay, because their originals often ask the
    /// warehouse.
    pub(in crate::dbt) fn add(&mut self, package: &str, file: &str, code: &str) {
        for block in blocks(code) {
            let name = match block.kind {
                "macro" => block.name.to_owned(),
                "test" => format!("test_{}", block.name),
                "docs" => {
                    self.docs
                        .insert(block.name.to_owned(), block.body().trim().to_owned());
                    continue;
                }
                _ => continue,
            };
            let template = format!(
                "{{% macro {ENTRY}{}endmacro %}}",
                with_mutable_values(block.rest)
            );
            let macros = self.packages.entry(package.to_owned()).or_default();
            macros.entry(name).or_insert(JinjaMacro {
                file: file.to_owned(),
                line: block.line,
                template,
            });
        }
    }

    /// The macros of the project that dbt would call instead of something that is built in here.
    pub(in crate::dbt) fn unused_overrides(&self) -> Vec<(&str, ProjectLocation)> {
        let is_built_in = |name: &str| {
            BUILT_IN.iter().any(|(package, _)| {
                self.find(package, name)
                    .is_some_and(|own| own.file.is_empty())
            })
        };
        let is_unused = |name: &str| match name.split_once("__") {
            // A project that has its own macro of this name dispatches to it.
            Some((adapter, name)) => {
                (adapter == "default" || adapter == self.dialect.name())
                    && is_built_in(name)
                    && self.find(&self.project, name).is_none()
            }
            None => FUNCTIONS.contains(&name),
        };

        let macros = self
            .packages
            .get(&self.project)
            .into_iter()
            .flatten()
            .filter(|(name, _)| is_unused(name.as_str()));
        macros
            .map(|(name, found)| {
                (
                    name.as_str(),
                    ProjectLocation::new(&found.file, 1).below(found.line),
                )
            })
            .collect()
    }

    pub(super) fn has_package(&self, package: &str) -> bool {
        self.packages.contains_key(package)
    }

    pub(super) fn find(&self, package: &str, name: &str) -> Option<&JinjaMacro> {
        self.packages.get(package)?.get(name)
    }

    /// The template with the name `package.macro`.
    pub(super) fn template(&self, name: &str) -> Option<String> {
        let (package, name) = name.rsplit_once('.')?;
        self.find(package, name).map(|found| found.template.clone())
    }
}

/// A block that only dbt's Jinja has, or a macro.
pub(in crate::dbt) struct JinjaBlock<'c> {
    pub(in crate::dbt) kind: &'c str,
    pub(in crate::dbt) name: &'c str,
    /// The number of lines above it.
    pub(in crate::dbt) line: usize,
    /// From the end of the name to the start of the word that ends the block.
    rest: &'c str,
}

impl JinjaBlock<'_> {
    pub(in crate::dbt) fn body(&self) -> &str {
        let after_tag = self.rest.split_once("%}").map_or("", |(_, after)| after);
        after_tag.rsplit_once("{%").map_or("", |(body, _)| body)
    }
}

pub(in crate::dbt) fn blocks(code: &str) -> Vec<JinjaBlock<'_>> {
    static BLOCK: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let kinds = "macro|test|docs|snapshot";
        let comment = r"\{#.*?#\}";
        let start = format!(r"\{{%-?\s*({kinds})\s+([A-Za-z0-9_-]*[A-Za-z0-9_])");
        let rest = format!(r"(.*?\{{%-?\s*)end(?:{kinds})\s*-?%\}}");
        Regex::new(&format!("(?s){comment}|{start}{rest}")).ok()
    });
    let (mut line, mut counted) = (0, 0);
    let blocks = BLOCK
        .iter()
        .flat_map(|pattern| pattern.captures_iter(code))
        .filter_map(|found| {
            let kind = found.get(1)?;
            line += code.get(counted..kind.start())?.matches('\n').count();
            counted = kind.start();
            Some(JinjaBlock {
                kind: kind.as_str(),
                name: found.get(2)?.as_str(),
                line,
                rest: found.get(3)?.as_str(),
            })
        });
    blocks.collect()
}

/// Macros change lists and maps with `append` and `update`, but those of MiniJinja are immutable. A
/// namespace gets copies, because it could otherwise contain itself.
pub(super) fn with_mutable_values(code: &str) -> Cow<'_, str> {
    static SET: LazyLock<Option<Regex>> = LazyLock::new(|| {
        Regex::new(
            r"(?s)(\{%[-+]?\s*set\b(?:[^=%.]*\.[^=%]*=|\s+\w+\s*=\s*([\[{])))(.*?)(\s*[-+]?%\})",
        )
        .ok()
    });
    let wrapped = |found: &Captures<'_>| {
        let [start, open, value, end] =
            [1, 2, 3, 4].map(|group| found.get(group).map_or("", |part| part.as_str()));
        format!(
            "{} __mutable(({open}{value})){end}",
            start.strip_suffix(open).unwrap_or(start)
        )
    };
    SET.as_ref().map_or(Cow::Borrowed(code), |pattern| {
        pattern.replace_all(code, wrapped)
    })
}
