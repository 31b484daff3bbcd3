//! Reads table definitions from the system catalogs.

use super::PgTableName;
use super::session::PgSession;
use arrow::compute::cast;
use arrow::datatypes::{DataType, TimeUnit};
use runi_formats::pgcopy::CopyEncoding;
use runi_io::StorageError;
use runi_io::dataset::LOAD_COLUMN;
use runi_io::display::value_to_string;
use runi_io::source::{ColumnComparison, Comparator, SourceSpec};
use runi_model::ir::{COMMIT_TIME_FIELD, DELETED_FIELD};
use runi_model::sql::{literal, quote_name};
use std::sync::Arc;
use tokio_postgres::Row;

/// Defines `underlying(id)`: the relation `$1`, its partitions and inheritance children, and the
/// relations behind its views and rules, recursively.
pub(super) const UNDERLYING_RELATIONS: &str = "
    with recursive underlying(id) as (
        select to_regclass($1)::oid
        union
        select child from underlying, lateral (
            select inhrelid from pg_inherits where inhparent = id
            union all
            select refobjid from pg_rewrite join pg_depend on objid = pg_rewrite.oid
            where ev_class = id and classid = 'pg_rewrite'::regclass
                and refclassid = 'pg_class'::regclass
        ) children(child)
    )";

/// A table or a view.
pub(super) struct PgRelation {
    /// Whether `copy` is equivalent to `insert`. It ignores rules, and the server rejects it for
    /// most views and under row-level security.
    pub(super) takes_copy: bool,
    /// Without [`LOAD_COLUMN`], which only loads may see.
    pub(super) columns: Vec<TableColumn>,
    pub(super) has_load_column: bool,
    /// The columns of each unique index, starting with the primary key. An index of a table does
    /// not count for the tables that inherit from it.
    pub(super) unique: Vec<Vec<String>>,
}

impl PgRelation {
    /// Whether the column is part of a unique index.
    pub(super) fn is_key_column(&self, name: &str) -> bool {
        self.unique.iter().flatten().any(|column| column == name)
    }

    /// Adds [`LOAD_COLUMN`] to the columns, if the table has it.
    pub(super) fn reveal_load_column(&mut self) {
        if !self.has_load_column {
            return;
        }

        self.columns.push(TableColumn {
            name: LOAD_COLUMN.to_owned(),
            ty: "bigint".to_owned(),
            base: "int8".to_owned(),
            scalar: "int8".to_owned(),
            is_nested: false,
            is_array: false,
            is_required: false,
            is_generated: false,
            has_default: false,
        });
    }

    /// Adds the column [`DELETED_FIELD`] if only the contract has it, and returns whether it did.
    /// This lets the contract of a CDC stream read the whole table too.
    pub(super) fn add_deleted(&mut self, spec: &SourceSpec<'_>) -> bool {
        self.add_field(spec, DELETED_FIELD, "bool")
    }

    /// As [`PgRelation::add_deleted`], for [`COMMIT_TIME_FIELD`].
    pub(super) fn add_commit_time(&mut self, spec: &SourceSpec<'_>) -> bool {
        self.add_field(spec, COMMIT_TIME_FIELD, "timestamptz")
    }

    fn add_field(&mut self, spec: &SourceSpec<'_>, name: &str, ty: &str) -> bool {
        let field_index = |name: &str| {
            spec.contract?
                .fields
                .iter()
                .position(|field| field.name == name)
        };
        let Some(own) =
            field_index(name).filter(|_| self.columns.iter().all(|column| column.name != name))
        else {
            return false;
        };

        // At any other position, it would be drift.
        let at = self
            .columns
            .iter()
            .position(|column| field_index(&column.name) > Some(own))
            .unwrap_or(self.columns.len());
        let column = TableColumn {
            name: name.to_owned(),
            ty: ty.to_owned(),
            scalar: ty.to_owned(),
            base: ty.to_owned(),
            is_nested: false,
            is_array: false,
            is_required: true,
            is_generated: false,
            has_default: false,
        };
        self.columns.insert(at, column);
        true
    }
}

pub(super) struct TableColumn {
    pub(super) name: String,
    /// The type, as in `create table`.
    pub(super) ty: String,
    /// The name of the type without its settings. For a domain, that of the type below it.
    pub(super) base: String,
    /// As `base`, but for an array, the type of its elements.
    pub(super) scalar: String,
    is_nested: bool,
    pub(super) is_array: bool,
    pub(super) is_required: bool,
    pub(super) is_generated: bool,
    pub(super) has_default: bool,
}

impl TableColumn {
    fn new(row: &Row) -> Result<Self, tokio_postgres::Error> {
        let category: String = row.try_get("category")?;
        Ok(Self {
            name: row.try_get("name")?,
            ty: row.try_get("type")?,
            base: row.try_get("base")?,
            scalar: row.try_get("scalar")?,
            is_nested: category == "A" || category == "C",
            is_array: category == "A",
            is_required: row.try_get("required")?,
            is_generated: row.try_get("generated")?,
            has_default: row.try_get("has_default")?,
        })
    }

    /// The expression that `copy` sends, and its encoding, for values that get the type `ty`.
    pub(super) fn copy_expression(&self, ty: &DataType) -> (String, CopyEncoding) {
        let name = quote_name(&self.name);
        if self.is_array && self.has_json() && CopyEncoding::JsonArray.fits(ty) {
            return (format!("to_json({name}::text[])"), CopyEncoding::JsonArray);
        }

        let encoding = match self.base.as_str() {
            "int2" | "int4" | "int8" => CopyEncoding::Integer,
            "bool" => CopyEncoding::Boolean,
            "numeric" => CopyEncoding::Numeric,
            "date" => CopyEncoding::Date,
            "timestamp" => CopyEncoding::Timestamp { has_zone: false },
            "timestamptz" => CopyEncoding::Timestamp { has_zone: true },
            _ => CopyEncoding::Text,
        };
        if encoding.fits(ty) {
            return (name, encoding);
        }
        let text = match self.base.as_str() {
            "text" | "varchar" | "json" => name,
            "bytea" => format!("encode({name}, 'hex')"),
            // Removes the `\x` before the digits of each element.
            _ if self.is_array && self.scalar == "bytea" && matches!(ty, DataType::List(_)) => {
                format!("translate(to_json({name})::text, chr(92) || 'x', '')")
            }
            "money" => format!("{name}::numeric::text"),
            "bpchar" | "uuid" | "jsonb" | "float4" | "float8" | "time" => format!("{name}::text"),
            _ if encoding != CopyEncoding::Text && encoding != CopyEncoding::Boolean => {
                format!("{name}::text")
            }
            _ if self.is_nested => format!("to_json({name})"),
            // For some types, a cast gives different text than `copy`.
            _ => format!("case when {name} is not null then concat({name}) end"),
        };
        (text, CopyEncoding::Text)
    }

    /// Whether its values, or their elements, are JSON.
    pub(super) fn has_json(&self) -> bool {
        ["json", "jsonb"].contains(&self.scalar.as_str())
    }

    /// Whether [`Self::copy_expression`] returns the text of its type.
    pub(super) fn is_text(&self) -> bool {
        ["text", "varchar", "json", "jsonb", "uuid"].contains(&self.base.as_str())
    }

    /// Whether distinct values stay distinct when converted to `ty`. Different strings can parse to
    /// the same number, and a unique index allows several nulls.
    pub(super) fn preserves_uniqueness(&self, ty: &DataType) -> bool {
        let is_same = match self.copy_expression(ty).1 {
            CopyEncoding::Integer | CopyEncoding::Boolean | CopyEncoding::Date => true,
            _ => ty.is_string() && ["text", "varchar", "uuid"].contains(&self.base.as_str()),
        };
        is_same && self.is_required
    }

    /// The SQL for a pushed-down predicate. `None` if the database would compare differently than
    /// Runi.
    pub(super) fn condition(&self, comparison: &ColumnComparison) -> Option<String> {
        let ty = match (self.base.as_str(), comparison.value.data_type()) {
            ("int2" | "int4" | "int8", ty) if ty.is_signed_integer() => "int8",
            ("numeric", ty) if ty.is_integer() || matches!(ty, DataType::Decimal128(..)) => {
                "numeric"
            }
            ("date", DataType::Date32) => "date",
            ("timestamp", DataType::Timestamp(unit, None)) if *unit != TimeUnit::Nanosecond => {
                "timestamp"
            }
            ("timestamptz", DataType::Timestamp(unit, Some(_)))
                if *unit != TimeUnit::Nanosecond =>
            {
                "timestamptz"
            }
            ("text" | "varchar", ty)
                if ty.is_string() && comparison.operator == Comparator::Equal =>
            {
                "text"
            }
            _ => return None,
        };

        // In UTC, the text of every instant is exact.
        let value = match comparison.value.data_type() {
            DataType::Timestamp(unit, Some(_)) => cast(
                &comparison.value,
                &DataType::Timestamp(*unit, Some("UTC".into())),
            )
            .ok()?,
            _ => Arc::clone(&comparison.value),
        };
        let value = value_to_string(&value, 0).ok()?;
        // PostgreSQL writes years before 1 and after 9999 in another way.
        if comparison.value.data_type().is_temporal()
            && !value.starts_with(|c: char| c.is_ascii_digit())
        {
            return None;
        }

        let name = quote_name(&self.name);
        let operator = comparison.operator.sql();
        let condition = format!("{name} {operator} {}::{ty}", literal(&value));
        Some(match comparison.value.data_type() {
            _ if !comparison.or_null => condition,
            ty if ty.is_temporal() => {
                format!("({condition} or {name} is null or {name} = '-infinity')")
            }
            _ => format!("({condition} or {name} is null)"),
        })
    }

    /// An expression that can be compared, because some types have no equality.
    pub(super) fn comparable(&self, row: &str) -> String {
        let name = format!("{row}.{}", quote_name(&self.name));
        if ["json", "xml", "point", "polygon"].contains(&self.scalar.as_str()) {
            format!("{name}::text")
        } else {
            name
        }
    }
}

/// Whether a relation exists. `name` is quoted as in SQL.
pub(super) fn exists(session: &PgSession, name: &str) -> Result<bool, StorageError> {
    Ok(!session
        .query("select where to_regclass($1) is not null", &[name])?
        .is_empty())
}

/// Whether a rule or a trigger can replace or skip the insert or the delete of a row.
pub(super) fn diverts_rows(session: &PgSession, table: &PgTableName) -> Result<bool, StorageError> {
    // The bits of `tgtype` are 1 for `for each row`, 2 and 64 for `before` and `instead of`, and 4
    // and 8 for `insert` and `delete`. An `ev_type` of 1 defines a view.
    let query = format!(
        "{UNDERLYING_RELATIONS} select from underlying where exists (select from pg_rewrite where \
         ev_class = id and is_instead and ev_type <> '1') or exists (select from pg_trigger where \
         tgrelid = id and tgtype & 1 <> 0 and tgtype & 66 <> 0 and tgtype & 12 <> 0)"
    );
    Ok(!session.query(query, &[&table.to_string()])?.is_empty())
}

/// The size of the rows of a table in bytes, and the number of its blocks, which can be read one
/// after another. Both are 0 for a view.
pub(super) fn size(session: &PgSession, table: &PgTableName) -> Result<(u64, u64), StorageError> {
    let found = session.query(
        "select coalesce(pg_relation_size(oid), 0), current_setting('block_size')::int8 from \
         pg_class where oid = to_regclass($1) and relkind in ('r', 'm')",
        &[&table.to_string()],
    )?;
    let Some(found) = found.first() else {
        return Ok((0, 0));
    };
    let number = |column: usize| {
        found
            .try_get::<_, i64>(column)
            .map(i64::unsigned_abs)
            .map_err(|error| session.failed(&error))
    };
    let bytes = number(0)?;
    Ok((bytes, bytes / number(1)?.max(1)))
}

/// Describes a table without waiting for locks on it. `None` if it does not exist.
pub(super) fn find(
    session: &PgSession,
    table: &PgTableName,
) -> Result<Option<PgRelation>, StorageError> {
    let name = table.to_string();
    let found = session.query(
        "select relkind in ('r', 'p') and not relhasrules and not row_security_active(oid) from \
         pg_class where oid = to_regclass($1)",
        &[&name],
    )?;
    let Some(found) = found.first() else {
        return Ok(None);
    };

    let columns = session.query(
        "select attname::text as name, format_type(atttypid, atttypmod) as type, \
         coalesce(base.typname, own.typname)::text as base, own.typcategory::text as category, \
         attnotnull as required, attgenerated <> '' as generated, atthasdef or attidentity <> '' \
         as has_default, (with recursive layers(id, depth) as (select atttypid, 0 union all \
         select case typtype when 'd' then typbasetype else typelem end, depth + 1 from layers \
         join pg_type on oid = id where typtype = 'd' or typcategory = 'A') select typname::text \
         from layers join pg_type on oid = id order by depth desc limit 1) as scalar from \
         pg_attribute join pg_type own on own.oid = atttypid left join pg_type base on base.oid \
         = own.typbasetype where attrelid = to_regclass($1) and attnum > 0 and not attisdropped \
         order by attnum",
        &[&name],
    )?;

    let unique = session.query(
        "select array(select attname::text from pg_attribute where attrelid = indrelid and \
         attnum = any(indkey::int2[])) from pg_index join pg_class on pg_class.oid = indrelid \
         where indrelid = to_regclass($1) and indisunique and indisvalid and indpred is null and \
         indexprs is null and (relkind = 'p' or not relhassubclass) \
         order by indisprimary desc, indexrelid",
        &[&name],
    )?;

    let read = || {
        let mut columns = columns
            .iter()
            .map(TableColumn::new)
            .collect::<Result<Vec<_>, _>>()?;
        let has_load_column = columns.iter().any(|column| column.name == LOAD_COLUMN);
        columns.retain(|column| column.name != LOAD_COLUMN);

        Ok(PgRelation {
            takes_copy: found.try_get(0)?,
            columns,
            has_load_column,
            unique: unique
                .iter()
                .map(|row| row.try_get(0))
                .collect::<Result<_, _>>()?,
        })
    };
    read().map(Some).map_err(|error| session.failed(&error))
}
