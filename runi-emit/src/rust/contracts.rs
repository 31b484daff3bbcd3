//! A function for each contract. Its rules have the order of `ContractRules` in the engine.

use super::code::{self, IdentifierAllocator, RustCode, text, texts};
use super::sql::{expression, literal, name};
use crate::quote::{self, one_line};
use crate::translate::is_float;
use crate::{EmitResult, Unsupported, nullable_schema, range_limit};
use runi_model::contract::{Contract, DuplicatePolicy, Field, OnFail, UniqueKey, ValueRange};
use runi_model::ir::ContractBinding;
use runi_model::name::snake_case;
use runi_model::schema::Schema;
use runi_model::sql::SqlBindings;
use runi_model::types::DataType;

#[derive(Clone, Default)]
pub(super) struct ContractFunctions {
    names: IdentifierAllocator,
    /// The name and the body of each function, after its comment.
    functions: Vec<(String, String, String)>,
}

/// Emits a policy. The support module uses the same variant names.
pub(super) fn policy(on_fail: OnFail) -> RustCode {
    format!("{on_fail:?}").into()
}

impl ContractFunctions {
    /// Returns a call of the contract's function, defining it if necessary. Column types come from
    /// `schema` if given, and otherwise from the contract.
    pub(super) fn contract_call(
        &mut self,
        binding: &ContractBinding,
        schema: Option<&Schema>,
    ) -> EmitResult<String> {
        let contract = &binding.contract;
        let schema = nullable_schema(contract.fields.iter().map(|field| {
            let column = schema.and_then(|schema| schema.get(&field.name));
            (
                field.name.as_str(),
                column.map_or(&field.ty, |column| &column.ty),
            )
        }));

        let mut body =
            RustCode::call("Contract::new", vec![text(&binding.id())]).binding("mut it", ";");
        for (field, column) in contract.fields.iter().zip(&schema.columns) {
            body += &field_rules(contract, field, &column.ty)?;
        }
        body.extend(contract.keys.iter().map(|own| key(contract, own)));

        for reference in &contract.references {
            let on_fail = policy(reference.on_fail.unwrap_or(contract.on_fail));
            body += &line(
                "references",
                vec![
                    text(&reference.column),
                    text(&reference.contract),
                    text(&reference.target),
                    on_fail,
                ],
            );
        }

        for rule in &contract.rules {
            let condition = expression(
                &rule.sql,
                &schema,
                &SqlBindings::new(),
                Some(&DataType::Boolean),
            )?
            .0;
            let on_fail = policy(rule.on_fail.unwrap_or(contract.on_fail));
            body += &line(
                "rule",
                vec![
                    text(&format!("rule:{}", rule.title)),
                    text(&condition),
                    on_fail,
                ],
            );
        }

        Ok(self.add(
            &format!("The contract {}.", contract.name),
            &snake_case(&contract.name),
            body,
        ))
    }

    /// Returns a call of a function that declares the columns of a source without a contract.
    pub(super) fn columns(&mut self, source: &str, schema: &Schema) -> EmitResult<String> {
        let mut body = "    let mut it = Contract::default();\n".to_owned();
        for column in &schema.columns {
            body += &line(
                "field",
                vec![
                    text(&column.name),
                    code::data_type(&column.ty)?,
                    policy(OnFail::Quarantine),
                ],
            );
        }
        Ok(self.add(
            &format!("The columns of the source {source}."),
            &format!("{source}_columns"),
            body,
        ))
    }

    fn add(&mut self, comment: &str, wanted: &str, body: String) -> String {
        let known = self
            .functions
            .iter()
            .find(|(.., known)| *known == body)
            .map(|(_, name, _)| name.clone());
        let name = known.unwrap_or_else(|| {
            let name = self.names.add(wanted);
            self.functions.push((one_line(comment), name.clone(), body));
            name
        });
        format!("contracts::{name}()")
    }

    pub(super) fn file(&self) -> String {
        let function = |(comment, name, body): &(String, String, String)| {
            format!("\n/// {comment}\npub fn {name}() -> Contract {{\n{body}    it\n}}\n")
        };
        let functions: String = self.functions.iter().map(function).collect();
        let import = if functions.is_empty() {
            ""
        } else {
            "\nuse support::*;\n"
        };
        format!(
            "//! The fields of rows, and their rules. The last argument says what happens to a \
             row that breaks one.\n\
             {import}{functions}"
        )
    }
}

fn line(method: &str, arguments: Vec<RustCode>) -> String {
    RustCode::call(&format!("it.{method}"), arguments).statement(";")
}

fn key(contract: &Contract, key: &UniqueKey) -> String {
    let order = || vec![RustCode::option(key.order.as_deref().map(text))];
    let duplicates = match key.duplicates {
        DuplicatePolicy::RejectAll => "Duplicates::RejectAll".into(),
        DuplicatePolicy::KeepFirst => RustCode::call("Duplicates::KeepFirst", order()),
        DuplicatePolicy::KeepLast => RustCode::call("Duplicates::KeepLast", order()),
    };
    line(
        if key.primary { "key" } else { "unique" },
        vec![
            texts(&key.columns),
            duplicates,
            policy(key.on_fail.unwrap_or(contract.on_fail)),
        ],
    )
}

fn field_rules(contract: &Contract, field: &Field, ty: &DataType) -> EmitResult<String> {
    crate::reject_nested_rules(field)?;

    let column = name(&field.name)?;
    let rules = &field.rules;
    let own = || text(&field.name);
    let policy = |on_fail: Option<OnFail>| policy(on_fail.unwrap_or(contract.on_fail));
    let rule = |id: &str, condition: &str, on_fail| {
        line(
            "rule",
            vec![
                text(&format!("{id}:{}", field.name)),
                text(condition),
                policy(on_fail),
            ],
        )
    };

    let mut lines = line(
        "field",
        vec![own(), code::data_type(&field.ty)?, policy(rules.conversion)],
    );

    let primary = contract
        .keys
        .iter()
        .find(|key| key.primary && key.columns.contains(&field.name));
    if let Some(on_fail) = rules.required.or_else(|| primary.map(|key| key.on_fail)) {
        lines += &line("required", vec![own(), policy(on_fail)]);
    }

    if let DataType::Enum(values) = &field.ty {
        lines += &rule(
            "enum",
            &format!(
                "{column} in ({})",
                quote::texts(values.iter().map(String::as_str))
            ),
            rules.enumeration,
        );
    } else if field.ty.has_enum() {
        return Err(Unsupported::new("an `enum` inside a list or a struct"));
    }

    if let Some(range) = &rules.range {
        lines += &rule("range", &inside(&column, ty, range)?, range.on_fail);
    }
    if let Some(range) = &rules.length {
        let function = if ty.is_textual() {
            "length"
        } else {
            "array_length"
        };
        lines += &rule(
            "length",
            &inside(&format!("{function}({column})"), &DataType::Int64, range)?,
            range.on_fail,
        );
    }

    if let Some((pattern, on_fail)) = &rules.matches {
        lines += &line("matches", vec![own(), text(pattern), policy(*on_fail)]);
    }
    if let Some((format, on_fail)) = &rules.format {
        lines += &line("format", vec![own(), text(format), policy(*on_fail)]);
    }

    lines.extend(rules.unique.iter().map(|own| key(contract, own)));
    Ok(lines)
}

fn inside(value: &str, ty: &DataType, range: &ValueRange) -> EmitResult<String> {
    let mut parts: Vec<String> = is_float(ty)
        .then(|| format!("not isnan({value})"))
        .into_iter()
        .collect();
    for (limit, op) in [(&range.min, ">"), (&range.max, "<")] {
        let Some(limit) = limit else { continue };
        let limit = range_limit(limit, ty, |text| literal(Some(text), ty))?;
        parts.push(format!(
            "{value} {op}{} {limit}",
            if range.exclusive { "" } else { "=" }
        ));
    }
    Ok(if parts.is_empty() {
        "true".to_owned()
    } else {
        parts.join(" and ")
    })
}
