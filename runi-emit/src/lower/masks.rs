//! Masks, as in `runi-engine/src/mask`. The key comes from the environment of the client, and is
//! never part of the script.

use super::cells::largest_decimal;
use super::{DELETED, PipelineLowering, ScriptStatement};
use crate::quote::{self, item, name};
use crate::translate::{is_nested, is_time, literal};
use crate::{EmitResult, Unsupported};
use runi_model::contract::Mask;
use runi_model::ir::{Pipeline, SinkColumn, SinkNode};
use runi_model::types::DataType;

const CATEGORY_DOMAIN: &str = "runi/mask/category/v1\0";
const TOKEN_DOMAIN: &str = "runi/mask/tokenise/v1\0";
const MIN_KEY_LENGTH: usize = 16;
/// The table with the key of the scenario.
const KEY: &str = "runi:key";

fn bytes(text: &str) -> String {
    format!("runi_sql.bytes('{}')", hex::encode(text))
}

impl PipelineLowering<'_> {
    /// The query that masks the rows of a sink.
    pub(super) fn masked(&mut self, sink: &SinkNode, rows: &str) -> EmitResult<String> {
        let (mut items, mut from) = (Vec::new(), rows.to_owned());
        for (index, column) in sink.columns.iter().enumerate() {
            let value = name(&column.name);
            let sql = match &column.mask {
                Some(mask) if mask.is_keyed() => {
                    let inner = name(&format!("runi:inner {index}"));
                    let outer = name(&format!("runi:outer {index}"));
                    let key = self.key(column, mask)?;
                    from += &format!(
                        "\ncross join (select runi_sql.pad(k, '36') as {inner}, \
                         runi_sql.pad(k, '5c') as {outer}\n  \
                         from ({key}) as derived offset 0) as key{index}"
                    );
                    let form = if *mask == Mask::Hash { "hex" } else { "token" };
                    format!(
                        "runi_sql.{form}(runi_sql.hmac({inner}, {outer}, runi_sql.utf8({value})))"
                    )
                }
                Some(mask) => self.mask(&value, &column.ty, mask).ok_or_else(|| {
                    Unsupported::new(format!("the mask `{}` of `{}`", mask.name(), column.name))
                })?,
                None => value,
            };
            items.push(item(&sql, &column.name));
        }

        items.push(name(DELETED));
        Ok(quote::select(&items, &from))
    }

    /// A query whose column `k` is the key for this column.
    fn key(&mut self, column: &SinkColumn, mask: &Mask) -> EmitResult<String> {
        let table = self.qualified(KEY);
        if self.out.key_variable.is_none() {
            let variable = key_variable(self.pipeline)?;
            let (statement, key) = self.dialect.variable(&variable);
            self.out
                .statements
                .extend(statement.map(ScriptStatement::Native));
            self.table(KEY, format!("select {key} as k"));
            let message = format!(
                "the environment variable {variable} must contain the key for masks, with at \
                 least {MIN_KEY_LENGTH} bytes"
            );
            self.require(
                format!("(select octet_length(k) from {table}) >= {MIN_KEY_LENGTH}"),
                &message,
            );
            self.out.key_variable = Some(variable);
        }

        let mut key = "k".to_owned();
        if let Some(category) = &column.category {
            key = format!(
                "runi_sql.hmac(runi_sql.pad(k, '36'), runi_sql.pad(k, '5c'), {})",
                bytes(&format!("{CATEGORY_DOMAIN}{category}"))
            );
        }
        if *mask == Mask::Tokenise {
            key = format!("runi_sql.sha256({} || {key})", bytes(TOKEN_DOMAIN));
        }

        Ok(format!("select {key} as k from {table} limit 1"))
    }

    /// A mask without a key; `None` if it cannot be expressed.
    fn mask(&self, value: &str, ty: &DataType, mask: &Mask) -> Option<String> {
        let typed = |sql: &str| {
            Some(format!(
                "cast({sql} as {})",
                self.dialect.type_name(ty).ok()?
            ))
        };

        match mask {
            Mask::Null => typed("null"),
            Mask::Redact if matches!(ty, DataType::Struct(_)) => typed("null"),
            Mask::Redact => {
                let zero = match ty {
                    DataType::Boolean => "false",
                    DataType::Time => "00:00:00",
                    _ if ty.is_textual() => "***",
                    _ if is_nested(ty) => "[]",
                    _ if is_time(ty) => "1970-01-01",
                    _ => "0",
                };
                Some(format!(
                    "case when {value} is not null then {} end",
                    literal(self.dialect, Some(zero), ty).ok()?
                ))
            }
            Mask::Partial { keep } => Some(format!(
                "case when length({value}) <= {keep} then repeat('*', length({value})) else \
                 repeat('*', length({value}) - {keep}) || right({value}, {keep}) end"
            )),
            Mask::Generalise { to } if is_time(ty) => {
                typed(&format!("date_trunc({}, {value})", quote::text(to)))
            }
            Mask::Generalise { to } => {
                let (lowest, scale) = match ty {
                    DataType::Decimal { precision, scale } => {
                        (format!("-{}", largest_decimal(*precision, *scale)), *scale)
                    }
                    _ => (ty.integer_bounds()?.0.to_string(), 0),
                };
                let wide = |sql: &str| format!("cast({sql} as decimal(38, {scale}))");
                let number = wide(value);
                let step = wide(&quote::text(to));
                let lowest = wide(&quote::text(&lowest));
                typed(&format!(
                    "case when {value} is not null then greatest({number} - ({number} % {step} + \
                     {step}) % {step}, {lowest}) end"
                ))
            }
            Mask::Hash | Mask::Tokenise | Mask::Encrypt => None,
        }
    }
}

/// The environment variable with the key for masks.
fn key_variable(pipeline: &Pipeline) -> EmitResult<String> {
    let reference = pipeline
        .mask_key
        .as_deref()
        .ok_or(Unsupported::new("a keyed mask without a `mask_key`"))?;
    let words = reference
        .trim_start_matches("secret://")
        .replace(|character: char| !character.is_ascii_alphanumeric(), "_");
    Ok(format!("RUNI_KEY_{}", words.to_ascii_uppercase()))
}
