//! Row history as a type 2 slowly changing dimension: each version is valid until the next begins.

use runi_io::rows::DELETED;
use runi_model::ir::{MetadataColumn, VALID_FROM, VALID_TO};
use runi_model::sql::quote_name;

/// Builds the query that computes all row versions from the tables `old` and `new`. `columns` are
/// the target's columns.
///
/// `new` may have [markers](runi_model::ir::WriteMode::History). Each is a low-ranking end, which
/// the stored version at its time overrides if the marker is a confirmation. Among the events of a
/// key at one time, the highest rank wins: an end (0), a confirmation (1), a stored version (2) or
/// a new row (3).
///
/// Its own columns begin with `$`, so that a field can have a name such as `rank`.
pub(crate) fn versions_query(
    columns: &[&str],
    key: &[String],
    is_written: &dyn Fn(&str) -> bool,
) -> String {
    let list = |names: &mut dyn Iterator<Item = String>| names.collect::<Vec<_>>().join(", ");
    let all = list(&mut columns.iter().map(|name| quote_name(name)));
    let key_list = list(&mut key.iter().map(|name| quote_name(name)));
    let is_value = |name: &&&str| {
        !key.iter().any(|key| key == **name)
            && ![VALID_FROM, VALID_TO].contains(*name)
            && !MetadataColumn::is_reserved(name)
    };
    let values: Vec<&&str> = columns.iter().filter(is_value).collect();

    // A row that replaces a stored version takes over the columns that the sink does not write.
    let same_time = format!("over (partition by {key_list}, \"$at\" order by \"$rank\" desc)");
    let replaces_stored = format!("lead(\"$rank\") {same_time} = 2");
    let value = |name: &str| {
        if is_written(name) {
            quote_name(name)
        } else {
            quote_name(&format!("{name} kept"))
        }
    };
    let mut kept = String::new();
    for name in columns.iter().filter(|name| !is_written(name)) {
        let (column, alias) = (quote_name(name), value(name));
        kept += &format!(
            ", case when {replaces_stored} then lead({column}) {same_time} else {column} end as {alias}"
        );
    }

    let before = |name: &str| quote_name(&format!("{name} before"));
    let earlier: String = values
        .iter()
        .map(|name| {
            format!(
                ", lag({}) over (partition by {key_list} order by \"$at\") as {}",
                value(name),
                before(name)
            )
        })
        .collect();

    // A column that the sink does not write cannot make a new version, but it has made the ones in
    // the table.
    let changed = |name: &&str| {
        let is_old = if is_written(name) {
            ""
        } else {
            "\"$is_stored\" and "
        };
        format!(
            " or {is_old}{} is distinct from {}",
            value(name),
            before(name)
        )
    };
    let changed: String = values.iter().map(|name| changed(name)).collect();

    let result = list(&mut columns.iter().map(|name| match *name {
        VALID_FROM => format!("\"$at\" as {VALID_FROM}"),
        VALID_TO => format!("\"$until\" as {VALID_TO}"),
        name => value(name),
    }));

    let stored = list(&mut columns.iter().map(|name| format!("o.{}", quote_name(name))));
    let same_key: String = key
        .iter()
        .map(|name| format!("n.{0} = o.{0} and ", quote_name(name)))
        .collect();
    format!(
        "with events as (
  select {all}, {VALID_FROM} as \"$at\",
    case when {VALID_TO} = {VALID_FROM} then true else coalesce(\"{DELETED}\", false) end as \"$ends\",
    case when {VALID_TO} = {VALID_FROM} then 0 else 3 end as \"$rank\" from new
  union all select {stored}, n.{VALID_FROM} as \"$at\", false as \"$ends\", 1 as \"$rank\"
    from new n join old o on {same_key}o.{VALID_FROM} < n.{VALID_FROM}
      and (o.{VALID_TO} is null or o.{VALID_TO} > n.{VALID_FROM})
    where n.{VALID_TO} = n.{VALID_FROM} and not coalesce(n.\"{DELETED}\", false)
  union all select {all}, {VALID_FROM}, false, 2 from old
  union all select {all}, {VALID_TO}, true, 0 from old where {VALID_TO} is not null
), ranked as (
  select *, row_number() {same_time} as \"$place\", (\"$rank\" = 2 or {replaces_stored}) as \"$is_stored\"{kept}
  from events
), compared as (
  select *, coalesce(lag(\"$ends\") over (partition by {key_list} order by \"$at\"), true) as \"$ended\"{earlier}
  from ranked where \"$place\" = 1
), changes as (
  select *, lead(\"$at\") over (partition by {key_list} order by \"$at\") as \"$until\"
  from compared where case when \"$ends\" then not \"$ended\" else \"$ended\"{changed} end
)
select {result} from changes where not \"$ends\" order by {key_list}, \"$at\""
    )
}
