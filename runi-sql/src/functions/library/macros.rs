//! The functions that are defined in SQL, and other names of functions.

use crate::functions::reference::Category::{
    self, Aggregates, Conditions, Dates, Json, Lists, Numbers, Patterns, Strings,
};

/// A function that the parser replaces by its body.
#[derive(Debug)]
pub(crate) struct Macro {
    pub(crate) category: Category,
    /// The name and the parameters, which can have defaults: `name(a, b = 0)`.
    pub(crate) usage: &'static str,
    /// An expression over the parameters, such as `$a`. It can call other macros. Its aggregates get the
    /// `distinct`, `order by`, `filter` and `over` of the call. The parameter of a lambda is `$each`.
    pub(crate) body: &'static str,
    /// Whether a function of the same name takes other arguments.
    pub(crate) extends_function: bool,
}

impl Macro {
    const fn new(category: Category, usage: &'static str, body: &'static str) -> Self {
        Self {
            category,
            usage,
            body,
            extends_function: false,
        }
    }

    const fn overload(self) -> Self {
        Self {
            extends_function: true,
            ..self
        }
    }

    /// Each name, with the SQL of its default.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = (&'static str, Option<&'static str>)> {
        let (_, list) = self.usage.split_once('(').unwrap_or_default();
        let parameters = list.trim_end_matches(')').split(", ");
        parameters.map(|parameter| match parameter.split_once(" = ") {
            Some((name, default)) => (name, Some(default)),
            None => (parameter, None),
        })
    }

    pub(crate) fn is_aggregate(&self) -> bool {
        self.category == Aggregates
    }
}

/// `name` must be in lower case.
pub(crate) fn macros_named(name: &str) -> impl Iterator<Item = &'static Macro> {
    MACROS.iter().filter(move |it| {
        let rest = it.usage.strip_prefix(name);
        rest.is_some_and(|rest| rest.starts_with('('))
    })
}

/// `name` must be in lower case.
pub(crate) fn alias_target(name: &str) -> Option<&'static str> {
    let found = ALIASES.iter().find(|(alias, _)| *alias == name);
    found.map(|(_, target)| *target)
}

#[rustfmt::skip]
pub(crate) const MACROS: &[Macro] = &[
    Macro::new(Dates, "year(time)", "cast(date_part('year', $time) as bigint)"),
    Macro::new(Dates, "isoyear(time)", "cast(date_part('isoyear', $time) as bigint)"),
    Macro::new(Dates, "quarter(time)", "cast(date_part('quarter', $time) as bigint)"),
    Macro::new(Dates, "month(time)", "cast(date_part('month', $time) as bigint)"),
    Macro::new(Dates, "week(time)", "cast(date_part('week', $time) as bigint)"),
    Macro::new(Dates, "yearweek(time)", "isoyear($time) * 100 + week($time)"),
    Macro::new(Dates, "day(time)", "cast(date_part('day', $time) as bigint)"),
    Macro::new(Dates, "dayofweek(time)", "cast(date_part('dow', $time) as bigint)"),
    Macro::new(Dates, "isodow(time)", "cast(date_part('isodow', $time) as bigint)"),
    Macro::new(Dates, "dayofyear(time)", "cast(date_part('doy', $time) as bigint)"),
    Macro::new(Dates, "hour(time)", "cast(date_part('hour', $time) as bigint)"),
    Macro::new(Dates, "minute(time)", "cast(date_part('minute', $time) as bigint)"),
    Macro::new(Dates, "second(time)", "cast(date_part('second', $time) as bigint)"),
    Macro::new(Dates, "millisecond(time)", "cast(date_part('millisecond', $time) as bigint)"),
    Macro::new(Dates, "microsecond(time)", "cast(date_part('microsecond', $time) as bigint)"),
    Macro::new(Dates, "decade(time)", "date_part('decade', $time)"),
    Macro::new(Dates, "century(time)", "date_part('century', $time)"),
    Macro::new(Dates, "millennium(time)", "date_part('millennium', $time)"),
    Macro::new(Dates, "epoch(time)", "date_part('epoch', $time)"),
    Macro::new(Dates, "epoch_us(time)", "date_diff('microsecond', timestamptz '1970-01-01 00:00:00Z', $time)"),
    Macro::new(Dates, "timezone(zone, time)", "$time at time zone $zone"),
    Macro::new(Dates, "dayname(time)", "to_char($time, '%A')"),
    Macro::new(Dates, "monthname(time)", "to_char($time, '%B')"),
    Macro::new(Dates, "last_day(time)", "cast(date_trunc('month', cast($time as date)) + interval '1 month -1 day' as date)"),
    Macro::new(Dates, "date(time)", "cast($time as date)"),
    Macro::new(Dates, "date_add(time, step)", "$time + $step"),
    Macro::new(Dates, "make_timestamp(year, month, day, hour, minute, seconds)", "make_date($year, $month, $day) + make_time($hour, $minute, 0) + to_seconds($seconds)"),
    Macro::new(Dates, "make_timestamp(microseconds)", "timestamp '1970-01-01' + to_days($microseconds // 86400000000) + to_microseconds($microseconds % 86400000000)"),
    Macro::new(Dates, "make_timestamptz(year, month, day, hour, minute, seconds, zone = 'UTC')", "at_time_zone(make_timestamp($year, $month, $day, $hour, $minute, $seconds), $zone)"),
    Macro::new(Dates, "age(start)", "age(current_date, $start)").overload(),
    Macro::new(Dates, "julian(time)", "epoch($time) / 86400 + 2440588"),
    Macro::new(Dates, "days_in_month(time)", "day(last_day($time))"),
    Macro::new(Dates, "time_bucket(width, time, origin)", "date_bin($width, cast($time as timestamp), cast($origin as timestamp))"),
    Macro::new(Dates, "make_interval(years = 0, months = 0, weeks = 0, days = 0, hours = 0, mins = 0, secs = 0)", "to_months($years * 12 + $months) + to_days($weeks * 7 + $days) + to_minutes($hours * 60 + $mins) + to_seconds($secs)"),
    Macro::new(Dates, "to_years(n)", "$n * interval '1 year'"),
    Macro::new(Dates, "to_quarters(n)", "$n * interval '3 months'"),
    Macro::new(Dates, "to_months(n)", "$n * interval '1 month'"),
    Macro::new(Dates, "to_weeks(n)", "$n * interval '7 days'"),
    Macro::new(Dates, "to_days(n)", "$n * interval '1 day'"),
    Macro::new(Dates, "to_hours(n)", "$n * interval '1 hour'"),
    Macro::new(Dates, "to_minutes(n)", "$n * interval '1 minute'"),
    Macro::new(Dates, "to_seconds(n)", "$n * interval '1 second'"),
    Macro::new(Dates, "to_milliseconds(n)", "$n * interval '1 millisecond'"),
    Macro::new(Dates, "to_microseconds(n)", "$n * interval '1 microsecond'"),

    Macro::new(Numbers, "mod(a, b)", "$a % $b"),
    Macro::new(Numbers, "div(a, b)", "($a - $a % $b) // $b"),
    Macro::new(Numbers, "sign(x)", "cast(signum($x) as integer)"),
    Macro::new(Numbers, "ceiling(x)", "ceil($x)"),
    Macro::new(Numbers, "isfinite(x)", "abs(cast($x as double)) < cast('Infinity' as double)"),
    Macro::new(Numbers, "isinf(x)", "abs(cast($x as double)) = cast('Infinity' as double)"),
    Macro::new(Numbers, "xor(a, b)", "($a | $b) - ($a & $b)"),
    Macro::new(Numbers, "hex(n)", "upper(to_hex($n))"),
    Macro::new(Numbers, "add(a, b)", "$a + $b"),
    Macro::new(Numbers, "subtract(a, b)", "$a - $b"),
    Macro::new(Numbers, "multiply(a, b)", "$a * $b"),
    Macro::new(Numbers, "divide(a, b)", "$a // $b"),
    Macro::new(Numbers, "fdiv(a, b)", "floor(cast($a as double) / $b)"),
    Macro::new(Numbers, "fmod(a, b)", "$a - $b * fdiv($a, $b)"),
    Macro::new(Numbers, "even(x)", "signum(cast($x as double)) * ceil(abs(cast($x as double)) / 2) * 2"),

    Macro::new(Conditions, "if(condition, yes, no)", "case when $condition then $yes else $no end"),

    Macro::new(Strings, "to_base64(bytes)", "encode($bytes, 'base64pad')"),
    Macro::new(Strings, "from_base64(text)", "decode($text, 'base64')"),
    Macro::new(Strings, "unhex(text)", "decode($text, 'hex')"),
    Macro::new(Strings, "quote_literal(value)", "if(contains(concat($value), chr(92)), 'E', '') || chr(39) || replace(replace(cast($value as text), chr(92), chr(92) || chr(92)), chr(39), chr(39) || chr(39)) || chr(39)"),
    Macro::new(Strings, "quote_nullable(value)", "coalesce(quote_literal($value), 'NULL')"),

    Macro::new(Patterns, "regexp_extract(text, pattern, group, flags)", "regexp_extract($text, '(?u' || $flags || ')' || $pattern, $group)").overload(),
    Macro::new(Patterns, "regexp_full_match(text, pattern)", "regexp_like($text, '^(?:' || $pattern || ')$')"),

    Macro::new(Lists, "list_first(list)", "$list[1]").overload(),
    Macro::new(Lists, "list_last(list)", "$list[-1]"),
    Macro::new(Lists, "list_count(list)", "cast(array_length(array_compact($list)) as bigint)"),
    Macro::new(Lists, "list_unique(list)", "list_count(array_distinct($list))"),
    Macro::new(Lists, "list_reverse_sort(list)", "array_sort($list, 'desc', 'nulls last')"),
    Macro::new(Lists, "list_select(list, indexes)", "list_transform($indexes, lambda $each: $list[$each])"),
    Macro::new(Lists, "list_string_agg(list)", "case when list_count($list) > 0 then array_to_string($list, ',') end"),
    Macro::new(Lists, "list_bool_and(list)", "array_min($list)"),
    Macro::new(Lists, "list_bool_or(list)", "array_max($list)"),
    Macro::new(Lists, "list_cosine_similarity(a, b)", "1 - cosine_distance($a, $b)"),
    Macro::new(Lists, "array_upper(list, dimension)", "nullif(cast(array_length($list, $dimension) as bigint), 0)"),
    Macro::new(Lists, "array_lower(list, dimension)", "case when array_length($list, $dimension) > 0 then 1 end"),
    Macro::new(Lists, "struct_extract(value, field)", "get_field($value, $field)"),

    Macro::new(Json, "jsonb_exists(json, key)", "list_any_match(list_concat(json_keys($json), list_transform(json_array_elements($json), lambda $each: if(json_type($each) = 'VARCHAR', $each ->> '$', null))), lambda $each: $each is not distinct from $key) or nullif($key is null, true)"),
    Macro::new(Json, "jsonb_exists_all(json, keys)", "array_has_all(list_concat(json_keys($json), list_transform(json_array_elements($json), lambda $each: if(json_type($each) = 'VARCHAR', $each ->> '$', null))), array_compact(cast($keys as text[])))"),
    Macro::new(Json, "jsonb_exists_any(json, keys)", "array_has_any(list_concat(json_keys($json), list_transform(json_array_elements($json), lambda $each: if(json_type($each) = 'VARCHAR', $each ->> '$', null))), array_compact(cast($keys as text[])))"),
    Macro::new(Json, "json_typeof(json)", "case json_type($json) when 'VARCHAR' then 'string' when 'BIGINT' then 'number' when 'UBIGINT' then 'number' when 'DOUBLE' then 'number' else lower(json_type($json)) end"),

    Macro::new(Aggregates, "count_if(condition)", "sum(cast($condition as integer))"),
    Macro::new(Aggregates, "arg_max(value, key)", "first_value($value order by $key desc) filter (where $value is not null and $key is not null)"),
    Macro::new(Aggregates, "arg_min(value, key)", "first_value($value order by $key) filter (where $value is not null and $key is not null)"),
    Macro::new(Aggregates, "arg_max_null(value, key)", "first_value($value order by $key desc) filter (where $key is not null)"),
    Macro::new(Aggregates, "arg_min_null(value, key)", "first_value($value order by $key) filter (where $key is not null)"),
    Macro::new(Aggregates, "mode(value, direction = 'asc')", "list_mode(array_sort(array_agg($value), $direction))"),
    Macro::new(Aggregates, "percentile_disc(value, fraction, direction = 'asc')", "array_sort(array_agg($value), $direction, 'nulls last')[greatest(1, cast(ceil($fraction * count($value)) as bigint))]"),
    Macro::new(Aggregates, "mad(x)", "list_mad(array_agg($x))"),
    Macro::new(Aggregates, "product(x)", "array_product(array_agg(cast($x as double)) filter (where $x is not null))"),
    Macro::new(Aggregates, "json_agg(value)", "to_json(array_agg($value))"),
    Macro::new(Aggregates, "json_object_agg(key, value)", "json('{' || string_agg(cast(to_json(cast($key as text)) as text) || ':' || coalesce(cast(to_json($value) as text), 'null'), ',') || '}')"),
    Macro::new(Aggregates, "weighted_avg(x, weight)", "sum(cast($x as double) * $weight) / nullif(sum($weight) filter (where $x is not null), 0)"),
    Macro::new(Aggregates, "geomean(x)", "exp(avg(ln($x)))"),
    Macro::new(Aggregates, "approx_count_distinct(value)", "cast(approx_distinct($value) as bigint)"),
    Macro::new(Aggregates, "string_agg(value)", "string_agg($value, ',')").overload(),
];

/// Each alias, with the function or the macro that it names.
pub(crate) const ALIASES: &[(&str, &str)] = &[
    ("approx_quantile", "percentile_disc"),
    ("arbitrary", "first_value"),
    ("argmax", "arg_max"),
    ("argmin", "arg_min"),
    ("array_apply", "array_transform"),
    ("array_to_json", "to_json"),
    ("countif", "count_if"),
    ("datediff", "date_diff"),
    ("datesub", "date_sub"),
    ("dayofmonth", "day"),
    ("editdist3", "levenshtein"),
    ("every", "bool_and"),
    ("first", "first_value"),
    ("from_hex", "unhex"),
    ("gen_random_uuid", "uuid"),
    ("get_current_timestamp", "now"),
    ("group_concat", "string_agg"),
    ("grouping_id", "grouping"),
    ("json_build_array", "json_array"),
    ("json_build_object", "json_object"),
    ("json_group_array", "json_agg"),
    ("json_group_object", "json_object_agg"),
    ("json_quote", "to_json"),
    ("jsonb_agg", "json_agg"),
    ("jsonb_array_elements", "json_array_elements"),
    ("jsonb_array_length", "json_array_length"),
    ("jsonb_build_array", "json_array"),
    ("jsonb_build_object", "json_object"),
    ("jsonb_extract_path", "json_extract_path"),
    ("jsonb_extract_path_text", "json_extract_path_text"),
    ("jsonb_object_agg", "json_object_agg"),
    ("jsonb_typeof", "json_typeof"),
    ("kahan_sum", "fsum"),
    ("last", "last_value"),
    ("lcase", "lower"),
    ("len", "length"),
    ("list", "array_agg"),
    ("list_aggr", "list_aggregate"),
    ("list_apply", "array_transform"),
    ("list_min", "array_min"),
    ("list_pack", "make_array"),
    ("list_value", "make_array"),
    ("listagg", "string_agg"),
    ("max_by", "arg_max"),
    ("min_by", "arg_min"),
    ("mismatches", "hamming"),
    ("ord", "ascii"),
    ("prefix", "starts_with"),
    ("quantile", "percentile_disc"),
    ("quantile_disc", "percentile_disc"),
    ("regexp_matches", "regexp_like"),
    ("row_to_json", "to_json"),
    ("split", "string_split"),
    ("statement_timestamp", "now"),
    ("str_split", "string_split"),
    ("str_split_regex", "regexp_split_to_array"),
    ("string_split_regex", "regexp_split_to_array"),
    ("strlen", "octet_length"),
    ("struct_pack", "named_struct"),
    ("suffix", "ends_with"),
    ("to_jsonb", "to_json"),
    ("transaction_timestamp", "now"),
    ("ucase", "upper"),
    ("unicode", "ascii"),
    ("variance", "var_samp"),
    ("wavg", "weighted_avg"),
    ("weekday", "dayofweek"),
    ("weekofyear", "week"),
];
