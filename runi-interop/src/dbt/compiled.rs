//! Derives the query of a node from its compiled SQL.
//!
//! dbt compiles for the current state of the warehouse. It injects ephemeral models as `with`
//! queries, and once the table of an incremental model exists, its SQL only finds the new rows. The
//! import needs the query of a full refresh, with each model read by name.

use super::manifest::Node;
use super::project::{DbtProject, DbtResource, EPHEMERAL_PREFIX, external_location, placeholder};
use super::report::ImportRejection;
use std::collections::BTreeSet;
use std::ops::Range;

const IS_INCREMENTAL: &str = "is_incremental";

/// The names in dbt's Jinja context whose values can differ between runs.
const CONTEXT_VALUES: [(&str, &str); 7] = [
    ("env_var(", "an environment variable"),
    ("flags.", "a flag of the dbt command"),
    ("get_relation(", "whether a table exists"),
    ("invocation_id", "the ID of the dbt run"),
    ("load_relation(", "whether a table exists"),
    ("modules.datetime", "the time"),
    ("run_started_at", "the time"),
];

impl DbtProject {
    /// The SQL, in the dialect of the warehouse, that computes all rows of a resource.
    pub(super) fn full_query(&self, resource: &DbtResource) -> Result<String, ImportRejection> {
        let node = &resource.node;
        let reject = |reason: &str| ImportRejection::new(&resource.location, reason);
        if node.language.as_deref() == Some("python") {
            return Err(reject("it is written in Python; rewrite it in SQL"));
        }

        let compiled = node.compiled_code.as_deref();
        let compiled = compiled.ok_or_else(|| {
            reject("dbt has not compiled it, as after a failed test; run `dbt docs generate` without `--no-compile` or `--select`")
        })?;
        let mut sql = without_injected_ctes(compiled, node);

        let is_incremental = node.text_setting("materialized") == Some("incremental");
        if is_incremental && looks_for_own_table(&node.raw_code) {
            return Err(reject(
                "its SQL depends on whether its table exists, and may only find new rows; use \
                 `is_incremental()` instead",
            ));
        }
        if is_incremental && !self.is_fully_refreshed(node) {
            sql = Some(sql)
                .filter(|_| !self.has_incremental_macros(node))
                .and_then(|sql| without_incremental_blocks(&sql, &self.known_template(node)))
                .ok_or_else(|| needs_full_refresh(resource))?;
        }

        for (_, upstream) in self.dependencies(node) {
            if let Some(location) = external_location(&upstream.node) {
                sql = sql.replace(&location, &placeholder(&upstream.node));
            }
        }
        Ok(sql)
    }

    /// Whether dbt has compiled a full refresh. The setting of a model overrides the flag.
    pub(super) fn is_fully_refreshed(&self, node: &Node) -> bool {
        let setting = node
            .setting("full_refresh")
            .and_then(serde_json::Value::as_bool);
        setting.unwrap_or(self.is_full_refresh)
    }

    /// Whether a macro that the node calls can depend on `is_incremental()`.
    fn has_incremental_macros(&self, node: &Node) -> bool {
        let mut indirect = self.indirect_macros(node).into_iter();
        indirect.any(|unique_id| unique_id.ends_with(".is_incremental"))
    }

    /// The macros that the macros of a node call, at any depth.
    fn indirect_macros<'p>(&'p self, node: &'p Node) -> BTreeSet<&'p String> {
        let mut found = BTreeSet::new();
        let mut open: Vec<&String> = node.depends_on.macros.iter().collect();

        while let Some(unique_id) = open.pop() {
            let called = self.manifest.macros.get(unique_id).into_iter();
            let inner = called.flat_map(|it| &it.depends_on.macros);
            open.extend(inner.filter(|id| found.insert(*id)));
        }
        found
    }

    /// What dbt evaluates again in each run, but is a constant in the compiled SQL. Each item has a
    /// word of the template, and a description.
    pub(super) fn frozen_values(&self, node: &Node) -> Vec<(&'static str, &'static str)> {
        let parts = template_parts(&node.raw_code);
        let mut frozen = Vec::from(CONTEXT_VALUES);
        frozen.retain(|(word, _)| parts.iter().any(|part| part.mentions(word)));

        // Once dbt has run a node, its own macros include those of its materialization.
        let mut indirect = self.indirect_macros(node).into_iter();
        if parts.iter().any(|part| part.mentions("statement("))
            || indirect.any(|unique_id| unique_id == "macro.dbt.statement")
        {
            frozen.push(("{{", "the result of a query that a macro runs"));
        }
        frozen
    }

    /// The parts of a node's template, with the output of `this`, `ref` and `source` as text.
    fn known_template(&self, node: &Node) -> Vec<TemplatePart> {
        let relation = |expression: &str| {
            if expression == "this" {
                return node.relation_name.clone();
            }
            let upstream = &self
                .resources
                .get(self.resolve_call(node, expression)?)?
                .node;
            let cte = || format!("{EPHEMERAL_PREFIX}{}", upstream.table_name());
            Some(upstream.relation_name.clone().unwrap_or_else(cte))
        };

        let mut parts: Vec<TemplatePart> = Vec::new();
        for part in template_parts(&node.raw_code) {
            let part = match part {
                TemplatePart::Expression(code) => match relation(&code) {
                    Some(name) => TemplatePart::Text(without_whitespace(&name)),
                    None => TemplatePart::Expression(code),
                },
                other => other,
            };
            match (parts.last_mut(), part) {
                (Some(TemplatePart::Text(text)), TemplatePart::Text(more)) => text.push_str(&more),
                (_, part) => parts.push(part),
            }
        }
        parts
    }

    /// The dependency of `node` that a call such as `ref('orders')` or `source('shop', 'orders')`
    /// names.
    pub(super) fn resolve_call(&self, node: &Node, call: &str) -> Option<usize> {
        let (function, arguments) = call.trim().strip_suffix(')')?.split_once('(')?;
        let names: Vec<&str> = arguments
            .split(',')
            .filter_map(|argument| argument.trim().strip_prefix(['\'', '"']))
            .map(|name| name.trim_end_matches(['\'', '"']))
            .collect();

        // A unique ID has the type, the package, and then these names.
        let (is_source, wanted) = match (function.trim(), names.as_slice()) {
            ("source", [_, _]) => (true, names.join(".")),
            ("ref", [.., name]) => (false, (*name).to_owned()),
            _ => return None,
        };
        let mut found = node.depends_on.nodes.iter().filter(|unique_id| {
            let name = unique_id.splitn(3, '.').nth(2).unwrap_or_default();
            unique_id.starts_with("source.") == is_source
                && (name == wanted || name.starts_with(&format!("{wanted}.v")))
        });

        let unique_id = found.next().filter(|_| found.next().is_none())?;
        self.by_unique_id.get(unique_id).copied()
    }
}

/// Whether a template tests for its own table without `is_incremental()`.
fn looks_for_own_table(template: &str) -> bool {
    let lookups = ["get_relation(", "load_cached_relation(", "load_relation("];
    template_parts(template)
        .iter()
        .any(|part| part.mentions("this") && lookups.iter().any(|call| part.mentions(call)))
}

pub(super) fn needs_full_refresh(resource: &DbtResource) -> ImportRejection {
    let reason = match resource
        .node
        .setting("full_refresh")
        .and_then(serde_json::Value::as_bool)
    {
        Some(false) => {
            "dbt may have compiled it for an incremental run; remove `full_refresh: false`, and run \
             `dbt compile --full-refresh`"
        }
        _ => {
            "dbt may have compiled it for an incremental run; run `dbt compile --full-refresh` after \
             `dbt docs generate`"
        }
    };
    ImportRejection::new(&resource.line_containing(IS_INCREMENTAL), reason)
}

/// Removes the ephemeral models. If dbt has injected them in an unknown way, they stay, and give the
/// same rows.
fn without_injected_ctes(compiled: &str, node: &Node) -> String {
    let ctes = node.extra_ctes.iter().filter_map(|cte| cte.sql.as_deref());
    let injected = ctes.collect::<Vec<_>>().join(", ");
    let Some((before, after)) = compiled
        .split_once(&injected)
        .filter(|_| !injected.is_empty())
    else {
        return compiled.to_owned();
    };

    match (after.strip_prefix(','), before.strip_suffix("with")) {
        (Some(own_ctes), _) => format!("{}{own_ctes}", before.trim_end()),
        (None, Some(comments)) => format!("{comments}{}", after.trim_start_matches(' ')),
        (None, None) => compiled.to_owned(),
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum TemplatePart {
    /// Literal output, without whitespace. Never empty.
    Text(String),
    /// The code in `{{ }}`.
    Expression(String),
    /// The code in `{% %}`.
    Statement(String),
}

impl TemplatePart {
    fn keyword(&self) -> &str {
        match self {
            Self::Statement(code) => code.split([' ', '(', '\n']).next().unwrap_or_default(),
            _ => "",
        }
    }

    fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Whether this is `{% if is_incremental() %}`.
    fn opens_incremental_block(&self) -> bool {
        let Self::Statement(code) = self else {
            return false;
        };
        let code = without_whitespace(code).replace(['(', ')'], "");
        code.strip_prefix("if") == Some(IS_INCREMENTAL)
    }

    fn mentions(&self, word: &str) -> bool {
        match self {
            Self::Expression(code) | Self::Statement(code) => code.contains(word),
            Self::Text(_) => false,
        }
    }
}

fn without_whitespace(text: &str) -> String {
    text.split_whitespace().collect()
}

/// Splits a Jinja template at its delimiters, and drops its comments.
fn template_parts(template: &str) -> Vec<TemplatePart> {
    let mut parts = Vec::new();
    let mut rest = template;

    while !rest.is_empty() {
        let delimiters = [("{{", "}}"), ("{%", "%}"), ("{#", "#}")].into_iter();
        let next = delimiters.filter_map(|(open, close)| Some((rest.find(open)?, open, close)));
        let (start, open, close) = next.min().unwrap_or((rest.len(), "", ""));

        let (text, tag) = rest.split_at(start);
        let text = without_whitespace(text);
        if !text.is_empty() {
            parts.push(TemplatePart::Text(text));
        }

        let tag = tag.get(open.len()..).unwrap_or_default();
        let (code, after) = tag.split_once(close).unwrap_or((tag, ""));
        let code = code.trim_matches(['-', '+']).trim().to_owned();
        match open {
            "{{" => parts.push(TemplatePart::Expression(code)),
            "{%" => parts.push(TemplatePart::Statement(code)),
            _ => {}
        }
        rest = after;
    }
    parts
}

/// Removes the output of each `{% if is_incremental() %}` block from `sql`, by aligning it with the
/// literal text of the template. `None` if that could give another query than a full refresh has.
fn without_incremental_blocks(sql: &str, template: &[TemplatePart]) -> Option<String> {
    let mut sql = sql.to_owned();
    let mut position = 0;

    while let Some(part) = template.get(position) {
        if !part.opens_incremental_block() {
            if part.mentions(IS_INCREMENTAL) {
                return None;
            }
            position += 1;
            continue;
        }

        let block = IncrementalBlock::at(template, position)?;
        sql.replace_range(block.output_in(&sql)?, "\n");
        position += block.body.len() + 2;
    }
    Some(sql)
}

/// An `{% if is_incremental() %}` block without `else`.
struct IncrementalBlock<'t> {
    body: &'t [TemplatePart],
    /// The literal text just before the block.
    before: &'t str,
    /// The literal text just after the block. `None` at the end of the template.
    after: Option<&'t str>,
}

impl<'t> IncrementalBlock<'t> {
    /// The block that the part at `start` opens, if it is between literal text and only prints.
    fn at(template: &'t [TemplatePart], start: usize) -> Option<Self> {
        let rest = template.get(start + 1..)?;
        let mut depth = 0;
        let mut length = None;
        for (position, part) in rest.iter().enumerate() {
            match (part.keyword(), depth) {
                ("endif", 0) => {
                    length = Some(position);
                    break;
                }
                ("else" | "elif", 0) => return None,
                ("if", _) => depth += 1,
                ("endif", _) => depth -= 1,
                _ => {}
            }
        }

        let (body, rest) = rest.split_at(length?);
        let outside = template.iter().take(start).chain(rest);
        if body.iter().any(|part| affects(part, outside.clone())) {
            return None;
        }

        let after = match rest.get(1) {
            Some(part) => Some(part.text()?),
            None => None,
        };
        Some(Self {
            body,
            before: template.get(start.checked_sub(1)?)?.text()?,
            after,
        })
    }

    /// The bytes of `sql` that the block has printed. They are empty in a first run.
    fn output_in(&self, sql: &str) -> Option<Range<usize>> {
        // For each byte without whitespace, its offset in `sql`.
        let offsets: Vec<usize> = sql
            .char_indices()
            .filter(|(_, c)| !c.is_whitespace())
            .flat_map(|(offset, c)| offset..offset + c.len_utf8())
            .collect();
        let dense = without_whitespace(sql);

        let mut anchors = dense.match_indices(self.before);
        let (anchor, _) = anchors.next().filter(|_| anchors.next().is_none())?;
        let start = anchor + self.before.len();
        let rest = dense.get(start..)?;

        let is_output = |length: &usize| {
            let (output, following) = rest.split_at(*length);
            self.after
                .map_or(following.is_empty(), |text| following.starts_with(text))
                && (output.is_empty() || self.can_print(output))
        };
        let lengths = (0..=rest.len()).filter(|length| rest.is_char_boundary(*length));
        let mut lengths = lengths.filter(is_output);
        let length = lengths.next().filter(|_| lengths.next().is_none())?;

        let first = offsets.get(start.checked_sub(1)?)? + 1;
        Some(first..offsets.get(start + length - 1)? + 1)
    }

    fn can_print(&self, output: &str) -> bool {
        let literal = |part: Option<&'t TemplatePart>| part.and_then(TemplatePart::text);
        let count = |parenthesis: char| output.matches(parenthesis).count();

        output.starts_with(literal(self.body.first()).unwrap_or_default())
            && output.ends_with(literal(self.body.last()).unwrap_or_default())
            && count('(') == count(')')
    }
}

/// Whether a statement can change a variable that code `outside` of its block reads.
fn affects<'t>(part: &TemplatePart, mut outside: impl Iterator<Item = &'t TemplatePart>) -> bool {
    let TemplatePart::Statement(code) = part else {
        return false;
    };
    if !matches!(part.keyword(), "set" | "do") {
        return false;
    }

    let words = |code: &str| -> Vec<String> {
        let words = code.split(|c: char| !c.is_alphanumeric() && c != '_');
        words
            .filter(|word| !word.is_empty())
            .map(str::to_owned)
            .collect()
    };
    let variable = words(code).into_iter().nth(1).unwrap_or_default();
    outside.any(|other| match other {
        TemplatePart::Expression(code) | TemplatePart::Statement(code) => {
            words(code).contains(&variable)
        }
        TemplatePart::Text(_) => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full_refresh(template: &str, compiled: &str) -> Option<String> {
        let sql = without_incremental_blocks(compiled, &template_parts(template))?;
        Some(sql.split_whitespace().collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn the_output_of_an_incremental_block_is_removed() {
        let template = "with a as (select * from t {%- if is_incremental() -%} {# new rows #}\n\
                        {% set last = latest() %} where x > {{ last }} {% endif %}) select é from a";
        let expected = "with a as (select * from t ) select é from a";

        for compiled in [
            "with a as (select * from t where x > (select max(x) from u)) select é from a",
            "with a as (select * from t\n) select é from a",
        ] {
            assert_eq!(full_refresh(template, compiled).unwrap(), expected);
        }
    }

    #[test]
    fn a_block_can_end_the_template() {
        let template = "select * from t -- all\n{% if is_incremental() %} where x > 3 {% endif %}";

        let sql = full_refresh(template, "select * from t -- all\n where x > 3 ");

        assert_eq!(sql.unwrap(), "select * from t -- all");
    }

    #[test]
    fn other_uses_of_is_incremental_are_not_guessed() {
        for template in [
            "select * from t {% if is_incremental() %} where x {% else %} where y {% endif %}",
            "select * from t {% if not is_incremental() %} where x {% endif %}",
            "select * from t {{ 'where x' if is_incremental() }}",
            "select * from {{ name }} {% if is_incremental() %} where x {% endif %}",
            "select * from t {% if is_incremental() %}{% set c = 'x' %}{% endif %} where {{ c }}",
        ] {
            assert_eq!(full_refresh(template, "select * from t where x"), None);
        }
    }
}
