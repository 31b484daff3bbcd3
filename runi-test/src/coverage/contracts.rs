//! Lists the rules, their branches, and the `enum` values of the contracts that a pipeline applies.

use super::branches;
use super::plan::{CoverageCounter, CoveragePlan, branch_items, conditions};
use super::{CoverageItem, CoverageKind};
use crate::mutants::without_comments;
use crate::rules::tag_item;
use crate::suite::TestSuite;
use runi_engine::EngineError;
use runi_engine::rules::{ContractRules, RuleInfo};
use runi_io::source::contract_schema;
use runi_lang::ast::SpannedSql;
use runi_lang::check::WorkspaceLookup;
use runi_lang::lower::read_model;
use runi_lang::syntax::{FileKind, parse};
use runi_model::contract::FieldPath;
use runi_model::contract::{Contract, ContractRule, OnFail};
use runi_model::ir::{NodeKind, Pipeline, PipelineNode, RowsNode, SinkNode};
use runi_model::sql::{SqlBindings, literal, quote_name};
use runi_model::types::DataType;

/// A location where a contract is applied.
#[derive(Clone, Copy)]
struct ContractApplication<'p> {
    contract: &'p Contract,
    /// The node whose rows are checked.
    node: &'p PipelineNode,
    sink: Option<&'p SinkNode>,
    is_source: bool,
}

impl CoveragePlan {
    pub(super) fn contracts(
        &mut self,
        suite: &TestSuite<'_>,
        lookup: &dyn WorkspaceLookup,
        pipeline: &Pipeline,
    ) {
        let uses = applications(pipeline);
        let sources: Vec<&str> = uses
            .iter()
            .filter(|(_, used)| used.is_source)
            .map(|(_, used)| used.contract.name.as_str())
            .collect();

        for (stage, used) in &uses {
            let name = &used.contract.name;
            let Some(path) = lookup.contract(name).map(|entry| entry.path) else {
                continue;
            };

            let text = suite.workspace.text(&path).unwrap_or_default();
            let model = read_model(&path, FileKind::Contract, &text);
            let item = |keys: &[String], kind, subject: &str, outcome: &str| {
                let spans = model.items.spans();
                let range = keys
                    .iter()
                    .find_map(|key| spans.get(&format!("{name}/{key}")))
                    .or_else(|| spans.get(name));
                CoverageItem::new(
                    &path,
                    range.unwrap_or_default().start(),
                    kind,
                    name,
                    subject,
                    outcome,
                )
            };

            for (rule, keys) in rules(used.contract)
                .into_iter()
                .filter(|(rule, _)| can_break(rule, *used, &sources))
            {
                let counter = CoverageCounter::Rule {
                    stage: stage.clone(),
                    rule: rule.name(),
                    title: rule.title.clone(),
                };
                self.counters.push((
                    item(&keys, CoverageKind::Rule, &rule.name(), &rule.title),
                    counter,
                ));
            }

            for index in 0..used.contract.rules.len() {
                let Some(range) = model.items.spans().get(&format!("{name}/rule/{index}/sql"))
                else {
                    continue;
                };
                self.branches(
                    stage,
                    &path,
                    name,
                    &SpannedSql {
                        text: without_comments(&parse(&text, FileKind::Contract), &text, range),
                        range,
                    },
                );
            }

            for field in &used.contract.fields {
                let DataType::Enum(values) = &field.ty else {
                    continue;
                };
                let items = values.iter().map(|value| {
                    item(
                        &[format!("field/{}/type", field.name)],
                        CoverageKind::Enum,
                        &field.name,
                        value,
                    )
                });
                self.values(*used, &field.name, items.collect());
            }
        }
    }

    /// Counts the rows that a `@rule` sees by their branches.
    fn branches(&mut self, stage: &str, path: &str, contract: &str, sql: &SpannedSql) {
        for case in branches::find(&sql.text) {
            for (item, condition) in branch_items(path, contract, sql, &case)
                .into_iter()
                .zip(conditions(&case.taken, case.branches.len()))
            {
                let title = format!("#branch{}", item.offset);
                self.counters.push((
                    item,
                    CoverageCounter::Rule {
                        stage: stage.to_owned(),
                        rule: format!("rule:{title}"),
                        title: title.clone(),
                    },
                ));

                let rule = (
                    contract.to_owned(),
                    ContractRule {
                        title,
                        sql: condition.sql,
                        on_fail: Some(OnFail::Warn),
                    },
                );
                if !self.rules.contains(&rule) {
                    self.rules.push(rule);
                }
            }
        }
    }

    /// Counts the valid rows by their value in a column.
    fn values(&mut self, used: ContractApplication<'_>, column: &str, items: Vec<CoverageItem>) {
        if let Some(sink) = used.sink {
            if sink
                .columns
                .iter()
                .any(|written| written.name == column && written.mask.is_none())
            {
                let written = |item: &CoverageItem| CoverageCounter::Written {
                    sink: sink.name.clone(),
                    column: column.to_owned(),
                    value: item.outcome.clone(),
                };
                self.counters
                    .extend(items.into_iter().map(|item| (item.clone(), written(&item))));
            }
        } else if used.node.schema.get(column).is_some() && !items.is_empty() {
            let arm = |(index, item): (usize, &CoverageItem)| {
                format!(" when {} then {index}", literal(&item.outcome))
            };
            let taken = format!(
                "case {}{} end",
                quote_name(column),
                items.iter().enumerate().map(arm).collect::<String>()
            );

            let (when, actions, then) = (Vec::new(), Vec::new(), Vec::new());
            let rows = RowsNode {
                input: used.node.id,
                uses: None,
                bindings: SqlBindings::new(),
                when,
                actions,
                then,
                on_fail: OnFail::Warn,
            };
            self.row_probe(used.node, rows, taken, items);
        }
    }
}

/// Each application of a contract in a pipeline, with the name of its stage.
fn applications(pipeline: &Pipeline) -> Vec<(String, ContractApplication<'_>)> {
    let mut uses = Vec::new();
    for node in &pipeline.nodes {
        if let NodeKind::Source(source) = &node.kind {
            // In a test, the earlier output of a scenario is empty.
            let binding = source.contract.as_ref().filter(|_| !source.previous);
            uses.extend(binding.map(|binding| {
                (
                    node.name.clone(),
                    ContractApplication {
                        contract: &binding.contract,
                        node,
                        sink: None,
                        is_source: true,
                    },
                )
            }));
        }
        if let Some(binding) = &node.contract {
            uses.push((
                format!("{}:contract", node.name),
                ContractApplication {
                    contract: &binding.contract,
                    node,
                    sink: None,
                    is_source: false,
                },
            ));
        }
    }

    for sink in &pipeline.sinks {
        if let (Some(binding), Some(node)) =
            (&sink.contract, pipeline.nodes.get(sink.input.index()))
        {
            uses.push((
                format!("sink:{}", sink.name),
                ContractApplication {
                    contract: &binding.contract,
                    node,
                    sink: Some(sink),
                    is_source: false,
                },
            ));
        }
    }

    uses
}

/// The rules under their engine names, each with its candidate span keys.
fn rules(contract: &Contract) -> Vec<(RuleInfo, Vec<String>)> {
    let without_sql = Contract {
        rules: Vec::new(),
        ..contract.clone()
    };
    let mut no_sql = |sql: &str| {
        Err(EngineError::Other {
            context: "cannot list the rules".to_owned(),
            message: sql.to_owned(),
        })
    };
    let compiled = ContractRules::compile(&without_sql, &contract_schema(contract), &mut no_sql);

    let mut references = 0..;
    let mut found = Vec::new();
    for rule in compiled.iter().flat_map(ContractRules::rules) {
        let unique = contract
            .keys
            .iter()
            .filter(|key| !key.primary)
            .position(|key| key.columns == rule.columns);
        let column = rule.columns.first().map_or("", String::as_str);
        let field = format!("field/{column}{}", rule.path);
        let keys = match (rule.id, unique) {
            ("key", _) => vec![tag_item("key", 0)],
            ("unique", Some(index)) => vec![tag_item("unique", index)],
            ("references", _) => vec![
                tag_item("references", references.next().unwrap_or(0)),
                field,
            ],
            ("type" | "enum", _) => vec![format!("{field}/type")],
            (tag, _) => vec![format!("{field}/@{tag}"), field],
        };
        found.push((rule.clone(), keys));
    }

    for (index, rule) in contract.rules.iter().enumerate() {
        let on_fail = rule.on_fail.unwrap_or(contract.on_fail);
        let info = RuleInfo {
            id: "rule",
            title: rule.title.clone(),
            columns: Vec::new(),
            path: FieldPath::default(),
            on_fail,
            bit: 0,
        };
        found.push((info, vec![format!("rule/{index}")]));
    }

    found
}

/// Whether a passing test can violate the rule here. `sources` lists the contracts of all sources.
fn can_break(rule: &RuleInfo, used: ContractApplication<'_>, sources: &[&str]) -> bool {
    let name = rule.columns.first().map_or("", String::as_str);
    let ty = used.contract.field(name).map(|field| &field.ty);
    // A step's schema already reflects its contract, but a sink's input schema does not.
    let input = used.sink.and_then(|_| used.node.schema.get(name));
    rule.on_fail != OnFail::Fail
        && match rule.id {
            "type" => used.is_source && ty.is_some_and(|ty| !ty.is_textual()),
            "required" if rule.path.0.is_empty() => input.is_none_or(|column| column.nullable),
            "enum" => input.is_none_or(|column| Some(&column.ty) != ty),
            "references" => used
                .contract
                .references
                .iter()
                .any(|to| to.column == name && sources.contains(&to.contract.as_str())),
            _ => true,
        }
}
