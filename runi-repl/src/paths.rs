//! Lowers jq-style paths, such as `.order.items[0].sku`, to SQL over structs, lists, maps and
//! `json`.

use crate::catalog::CatalogColumns;
use crate::chain::StepChain;
use crate::error::ReplError;
use crate::select::{ResultColumn, SelectBuilder, SelectOrder};
use crate::tokens::{Kind, Token, is_word, join, split};
use runi_model::sql::{literal, readable_name};
use runi_model::types::DataType;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PathSegment {
    Key(String),
    /// A 0-based index. Negative values count from the end.
    Index(i64),
    /// `[]`.
    Each,
}

/// The path that starts at a position, and the number of its tokens.
pub(crate) fn parse(tokens: &[Token<'_>], start: usize) -> Option<(Vec<PathSegment>, usize)> {
    let dot = tokens.get(start).filter(|dot| dot.is("."))?;
    let before = start
        .checked_sub(1)
        .and_then(|before| tokens.get(before))
        .filter(|before| before.touches(dot));
    let is_decimal = tokens
        .get(start + 1)
        .is_some_and(|next| next.kind == Kind::Number && dot.touches(next));

    // In `trades.price`, the dot belongs to SQL.
    if is_decimal
        || before
            .is_some_and(|before| before.kind != Kind::Symbol || before.is(")") || before.is("]"))
    {
        return None;
    }

    let (mut parts, mut at) = (Vec::new(), start);
    loop {
        let rest = tokens.get(at..).unwrap_or_default();
        if at > start
            && !tokens
                .get(at - 1)
                .zip(rest.first())
                .is_some_and(|(last, next)| last.touches(next))
        {
            break;
        }

        let (part, length) = match rest {
            [dot, key, ..] if dot.is(".") && dot.touches(key) && key.name().is_some() => {
                (key.name().map(PathSegment::Key), 2)
            }
            [sign, ..] if sign.is(".") || sign.is("?") => (None, 1),
            [open, close, ..] if open.is("[") && close.is("]") => (Some(PathSegment::Each), 2),
            [open, key, close, ..] if open.is("[") && close.is("]") && key.kind == Kind::Name => {
                (key.name().map(PathSegment::Key), 3)
            }
            [open, index, close, ..] if open.is("[") && close.is("]") => (
                Some(PathSegment::Index(index.text.parse::<u32>().ok()?.into())),
                3,
            ),
            [open, minus, index, close, ..] if open.is("[") && minus.is("-") && close.is("]") => (
                Some(PathSegment::Index(-i64::from(
                    index.text.parse::<u32>().ok()?,
                ))),
                4,
            ),
            _ => break,
        };
        parts.extend(part);
        at += length;
    }

    Some((parts, at - start))
}

/// The value that a path resolves to.
#[derive(Debug, Clone)]
pub(crate) struct PathValue {
    pub item: ResultColumn,
    pub ty: DataType,
    /// For `json`, the SQL that extracts the value as a string.
    text: String,
}

/// The columns that paths are resolved against.
#[derive(Debug)]
pub(crate) struct PathScope {
    pub columns: CatalogColumns,
    pub is_value: bool,
}

/// How double quotes are read in an expression.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Double quotes delimit identifiers.
    Sql,
    /// Double quotes delimit strings.
    Jq,
}

impl PathValue {
    fn new(sql: String, name: &str, ty: &DataType) -> Self {
        Self {
            text: format!("({sql} ->> '$')"),
            item: ResultColumn {
                sql,
                name: name.to_owned(),
            },
            ty: ty.clone(),
        }
    }

    fn enter(&self, part: &PathSegment) -> Result<Self, ReplError> {
        let (sql, name, ty) = (&self.item.sql, &self.item.name, &self.ty);
        let in_json = |path: String, name: &str| Self {
            text: format!("({sql} ->> {path})"),
            ..Self::new(format!("({sql} -> {path})"), name, ty)
        };

        Ok(match (ty, part) {
            (DataType::Struct(fields), PathSegment::Key(key)) => {
                let unknown = || {
                    ReplError::unknown(
                        "key",
                        key,
                        fields.iter().map(|(name, _)| name.as_str()),
                        &format!("`{name}` is a `{ty}`"),
                    )
                };
                let (_, ty) = fields
                    .iter()
                    .find(|(name, _)| name == key)
                    .ok_or_else(unknown)?;
                Self::new(format!("{sql}[{}]", literal(key)), key, ty)
            }
            (DataType::Map(_, ty), PathSegment::Key(key)) => {
                Self::new(format!("{sql}[{}]", literal(key)), key, ty)
            }
            // SQL counts from 1.
            (DataType::List(ty), PathSegment::Index(index)) => Self::new(
                format!("{sql}[{}]", index + i64::from(*index >= 0)),
                name,
                ty,
            ),
            (DataType::Json, PathSegment::Key(key)) if key.chars().all(is_word) => {
                in_json(literal(key), key)
            }
            (DataType::Json, PathSegment::Key(key)) => in_json(
                literal(&format!("/{}", key.replace('~', "~0").replace('/', "~1"))),
                key,
            ),
            (DataType::Json, PathSegment::Index(index)) => in_json(format!("'$[{index}]'"), name),
            (_, PathSegment::Each) => {
                let help = "make it an operation of its own, as in `.items[] | select(.price > 5)`";
                return Err(ReplError::new(
                    "`[]` makes several rows, so it cannot be part of an expression",
                )
                .at("[]")
                .help(help));
            }
            (DataType::List(_), PathSegment::Key(key)) => {
                return Err(ReplError::new(format!("`{name}` is a list"))
                    .at(key)
                    .help(format!("write `[].{key}` or `[0].{key}`")));
            }
            _ => {
                return Err(ReplError::new(format!(
                    "`{name}` has the type `{ty}`, which has no fields or items"
                ))
                .at(name));
            }
        })
    }
}

impl PathScope {
    pub(crate) fn resolve(&self, parts: &[PathSegment]) -> Result<PathValue, ReplError> {
        let is_nested = |ty: &DataType| {
            matches!(
                ty,
                DataType::Json | DataType::List(_) | DataType::Map(..) | DataType::Struct(_)
            )
        };
        let value = self
            .columns
            .all
            .first()
            .filter(|column| self.is_value && (is_nested(&column.ty) || parts.is_empty()));

        let (column, rest) = match (value, parts) {
            (Some(column), _) => (column, parts),
            (None, [PathSegment::Key(key), rest @ ..]) => (
                self.columns.get(key).ok_or_else(|| {
                    ReplError::unknown("column", key, self.columns.names(), "`:columns` lists them")
                })?,
                rest,
            ),
            (None, _) => {
                return Err(ReplError::new(
                    "a path starts at a row, so it needs the name of a column",
                )
                .help("write `.NAME`"));
            }
        };

        rest.iter().try_fold(
            PathValue::new(readable_name(&column.name), &column.name, &column.ty),
            |value, part| value.enter(part),
        )
    }

    /// Lowers an expression to SQL.
    pub(crate) fn expression(
        &self,
        tokens: &[Token<'_>],
        dialect: Dialect,
    ) -> Result<String, ReplError> {
        join(tokens, |at| {
            if let Some((parts, length)) = parse(tokens, at) {
                let value = self.resolve(&parts)?;
                let is_part = value.ty == DataType::Json && length < tokens.len();
                return Ok(Some((
                    if is_part {
                        scalar(&value, tokens, at, at + length)
                    } else {
                        value.item.sql
                    },
                    length,
                )));
            }

            Ok(match tokens.get(at..).unwrap_or_default() {
                [sign, null, ..] if sign.is("==") && null.is("null") => {
                    Some((" is null".to_owned(), 2))
                }
                [sign, null, ..] if sign.is("!=") && null.is("null") => {
                    Some((" is not null".to_owned(), 2))
                }
                [sign, ..] if sign.is("==") => Some(("=".to_owned(), 1)),
                [text, ..] if dialect == Dialect::Jq && text.kind == Kind::Name => {
                    text.name().map(|text| (literal(&text), 1))
                }
                _ => None,
            })
        })
    }
}

/// Casts a `json` value to the type of the numeric or boolean literal on the other side of its
/// operator, or else to a string.
fn scalar(value: &PathValue, tokens: &[Token<'_>], start: usize, end: usize) -> String {
    match compared_type(tokens.iter().skip(end))
        .or_else(|| compared_type(tokens.iter().take(start).rev()))
    {
        Some(ty) => format!("try_cast({} as {ty})", value.text),
        None => value.text.clone(),
    }
}

/// The type of the literal operand next to a value. `side` yields the tokens on one side, nearest
/// first.
fn compared_type<'a, 'l: 'a>(
    mut side: impl Iterator<Item = &'a Token<'l>>,
) -> Option<&'static str> {
    side.next().filter(|token| {
        [
            "=", "==", "!=", "<>", "<", "<=", ">", ">=", "+", "-", "*", "/",
        ]
        .contains(&token.text)
    })?;
    let other = side.find(|token| !token.is("-"))?;
    (other.kind == Kind::Number)
        .then_some("float64")
        .or((other.is("true") || other.is("false")).then_some("boolean"))
}

impl StepChain {
    /// A `select` to which any operation can be added, and its columns.
    pub(crate) fn open(
        &mut self,
        select: SelectBuilder,
    ) -> Result<(SelectBuilder, PathScope), ReplError> {
        let select = if select.is_open() {
            select
        } else {
            self.close(&select, None)?
        };
        let scope = PathScope {
            columns: self.columns(&select.from),
            is_value: select.is_value,
        };
        Ok((select, scope))
    }

    /// Applies a path as an operation. A struct is expanded into columns, and any other value
    /// becomes a single column.
    pub(crate) fn apply_path(
        &mut self,
        mut select: SelectBuilder,
        mut parts: &[PathSegment],
    ) -> Result<SelectBuilder, ReplError> {
        while !parts.is_empty() {
            let each = parts.iter().position(|part| *part == PathSegment::Each);
            let (before, after) = parts.split_at(each.unwrap_or(parts.len()));
            let (open, scope) = self.open(select)?;
            let value = scope.resolve(before)?;
            parts = after.get(1..).unwrap_or_default();

            let ResultColumn { sql, name } = value.item.clone();
            let (items, ty) = match (&value.ty, each) {
                (DataType::List(item), Some(_)) => (format!("unnest({sql})"), item.as_ref()),
                (DataType::Map(_, item), Some(_)) => {
                    (format!("unnest(map_values({sql}))"), item.as_ref())
                }
                (DataType::Json, Some(_)) => {
                    (format!("unnest(json_array_elements({sql}))"), &value.ty)
                }
                (ty, Some(_)) => {
                    return Err(ReplError::new(format!(
                        "`{name}` has the type `{ty}`, so it has no items"
                    ))
                    .at("[]"));
                }
                (_, None) => return self.spread(open, &value),
            };

            let order = if open.order == SelectOrder::None {
                SelectOrder::None
            } else {
                SelectOrder::Lost
            };
            select = SelectBuilder {
                is_value: true,
                ..self.project(
                    SelectBuilder { order, ..open },
                    &[ResultColumn { sql: items, name }],
                )?
            };
            if parts.is_empty() && matches!(ty, DataType::Struct(_)) {
                let (open, scope) = self.open(select)?;
                return self.spread(open, &scope.resolve(&[])?);
            }
        }

        Ok(select)
    }

    fn spread(
        &mut self,
        select: SelectBuilder,
        value: &PathValue,
    ) -> Result<SelectBuilder, ReplError> {
        let DataType::Struct(fields) = &value.ty else {
            return Ok(SelectBuilder {
                is_value: true,
                ..self.project(select, std::slice::from_ref(&value.item))?
            });
        };
        let items: Result<Vec<ResultColumn>, ReplError> = fields
            .iter()
            .map(|(name, _)| Ok(value.enter(&PathSegment::Key(name.clone()))?.item))
            .collect();
        self.project(select, &items?)
    }

    /// Applies an object constructor such as `{id, sku: .item.sku}`. `tokens` excludes the braces.
    pub(crate) fn object(
        &mut self,
        select: SelectBuilder,
        tokens: &[Token<'_>],
    ) -> Result<SelectBuilder, ReplError> {
        let (select, scope) = self.open(select)?;
        let item = |entry: &[Token<'_>]| match (entry.first().and_then(Token::name), entry) {
            (Some(name), [_]) => Ok(scope.resolve(&[PathSegment::Key(name)])?.item),
            (Some(name), [_, colon, value @ ..]) if colon.is(":") && !value.is_empty() => {
                Ok(ResultColumn {
                    sql: scope.expression(value, Dialect::Jq)?,
                    name,
                })
            }
            _ => Err(ReplError::new("each entry of an object needs a key")
                .at("{")
                .help("write `{id, sku: .item.sku}`")),
        };
        let items: Result<Vec<ResultColumn>, ReplError> =
            split(tokens, ",").into_iter().map(item).collect();
        self.project(select, &items?)
    }

    /// Applies `keys` or `length` to the current path value.
    pub(crate) fn measure(
        &mut self,
        select: SelectBuilder,
        name: &str,
    ) -> Result<SelectBuilder, ReplError> {
        let (select, scope) = self.open(select)?;
        let help = "`:columns` lists the columns of a table, and `count` counts its rows";
        let value = scope.resolve(&[]).map_err(|_| {
            ReplError::new(format!("`{name}` needs a path before it"))
                .at(name)
                .help(help)
        })?;

        let sql = &value.item.sql;
        let sql = match (name, &value.ty) {
            ("keys", DataType::Json) => format!("json_keys({sql})"),
            ("keys", _) => format!("map_keys({sql})"),
            (_, DataType::Json) => format!(
                "case json_type({sql}) when 'ARRAY' then cast(json_array_length({sql}) as int64) \
                 when 'OBJECT' then cast(array_length(json_keys({sql})) as int64) when 'VARCHAR' \
                 then length({}) end",
                value.text
            ),
            (_, DataType::List(_)) => format!("array_length({sql})"),
            (_, DataType::Map(..)) => format!("cardinality({sql})"),
            _ => format!("length({sql})"),
        };

        Ok(SelectBuilder {
            is_value: true,
            ..self.project(
                select,
                &[ResultColumn {
                    sql,
                    name: name.to_owned(),
                }],
            )?
        })
    }
}
