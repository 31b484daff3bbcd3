-- Null if the text is not a value of the type.
create or replace function runi_sql.try_cast(x text, inout value anyelement) language plpgsql stable as $$
begin
  value := x;
exception when data_exception then
  value := null;
end $$;

-- Fails for a number outside of a type that PostgreSQL lacks.
create or replace function runi_sql.fit(x anyelement, min numeric, max numeric) returns anyelement language plpgsql immutable as $$
begin
  if x not between min and max then raise numeric_value_out_of_range; end if;
  return x;
end $$;

-- Ends the transaction unless the condition is true.
create or replace function runi_sql.require(holds boolean, message text) returns boolean language plpgsql as $$
begin
  if holds is not true then raise exception '%', message; end if;
  return true;
end $$;

-- Creates a temporary table with a text column for each name in the first line.
create or replace procedure runi_sql.create_for_header(name text, lines text, delimiter text, quote text) language plpgsql as $$
declare
  header text;
begin
  execute format('select ltrim(line, chr(65279)) from %s order by ctid limit 1', lines) into header;
  execute format('create temporary table %s (%s)', name, (
    select string_agg(format('%I text', coalesce(nullif(btrim(cell, quote), ''), 'runi:' || n)), ', ' order by n)
    from string_to_table(header, delimiter) with ordinality as cells(cell, n)));
end $$;

-- Null if the text is not JSON.
create or replace function runi_sql.json_value(x text) returns json language sql stable as $$
  select runi_sql.try_cast(x, cast(null as json)) $$;

-- `object`, `array`, `string`, `number`, `boolean`, or `null`, which includes missing values.
create or replace function runi_sql.json_kind(x json) returns text language sql stable as $$
  select coalesce(json_typeof(x), 'null') $$;

-- A JSON value as text, without the quotes of a string.
create or replace function runi_sql.json_text(x json) returns text language sql stable as $$
  select x #>> '{}' $$;

-- The text of a struct.
create or replace function runi_sql.json_record(x jsonb) returns text language sql stable as $$
  select cast(x as text) $$;

-- The number of decimal places that a number needs, such as 1 for 1.50 and for 15e-1.
create or replace function runi_sql.places(x text) returns integer language sql stable as $$
  select length(split_part(split_part(lower(x), 'e', 1), '.', 2))
  - length(replace(split_part(lower(x), 'e', 1), '.', '')) + length(rtrim(replace(split_part(lower(x), 'e', 1), '.', ''), '0'))
  - cast(coalesce(nullif(split_part(lower(x), 'e', 2), ''), '0') as integer) $$;

-- Adds missing seconds to a timestamp, and removes what not every database reads.
create or replace function runi_sql.iso_time(x text) returns text language sql stable as $$
  select regexp_replace(replace(replace(upper(regexp_replace(x, '^(.{10}) ', '\1T')), ' ', ''), ',', '.'), '^(.{16})($|[^:])', '\1:00\2') $$;

-- Rounds a half away from zero.
create or replace function runi_sql.round(x double precision) returns double precision language sql stable as $$
  select case when abs(x - trunc(x)) = 0.5 then trunc(x) + sign(x) else round(x) end $$;

-- Rounds by the exact value, to 1 to 11 places. The error of a product shows whether it is really a half.
create or replace function runi_sql.round_exact(x double precision, places integer) returns double precision language sql stable as $$
  select case
    when abs(y - trunc(y)) <> 0.5 then round(y)
    when (((x * 134217729 - (x * 134217729 - x)) * f - y) + (x - (x * 134217729 - (x * 134217729 - x))) * f) * y < 0 then trunc(y)
    else trunc(y) + sign(y) end / f
  from (select x * f as y, f from power(10::double precision, places) as f) as scaled $$;

-- Fails for a division by zero.
create or replace function runi_sql.divide(a double precision, b double precision) returns double precision language sql stable as $$
  select a / b $$;

-- Follows Unicode, in which some letters depend on their neighbours.
create or replace function runi_sql.lower(x text) returns text language sql stable as $$
  select lower(x collate "und-x-icu") $$;

-- Follows Unicode, in which the result may be longer.
create or replace function runi_sql.upper(x text) returns text language sql stable as $$
  select upper(x collate "und-x-icu") $$;

-- Replaces each capital letter by its number in check digits: A is 10.
create or replace function runi_sql.digits(x text) returns text language sql stable as $$
  select string_agg(cast(ascii(c) - case when ascii(c) > 64 then 55 else 48 end as text), '' order by n)
  from string_to_table(x, null) with ordinality as letters(c, n) $$;

-- Whether digits end with their Luhn check digit.
create or replace function runi_sql.luhn(x text) returns boolean language sql stable as $$
  select sum(ascii(case when n % 2 = 0 then translate(c, '0123456789', '0246813579') else c end) - 48) % 10 = 0
  from string_to_table(reverse(x), null) with ordinality as letters(c, n) $$;

-- The remainder of a long number.
create or replace function runi_sql.mod97(x text) returns integer language sql stable as $$
  select cast(cast(x as numeric) % 97 as integer) $$;

-- The bytes that are written in hexadecimal digits.
create or replace function runi_sql.bytes(x text) returns bytea language sql stable as $$
  select decode(x, 'hex') $$;

-- The bytes of a text.
create or replace function runi_sql.utf8(x text) returns bytea language sql stable as $$
  select convert_to(x, 'UTF8') $$;

-- Bytes in small hexadecimal digits.
create or replace function runi_sql.hex(x bytea) returns text language sql stable as $$
  select encode(x, 'hex') $$;

-- A digest as bytes.
create or replace function runi_sql.sha256(x bytea) returns bytea language sql stable as $$
  select sha256(x) $$;

-- The key of an HMAC (RFC 2104), combined with the byte 36 or 5c.
create or replace function runi_sql.pad(k bytea, pad text) returns bytea language sql stable as $$
  select substr(varbit_send(cast('x' || repeat(pad, 64) as bit(512))
  # cast('x' || encode(case when length(k) > 64 then sha256(k) else k end, 'hex') as bit(512))), 5) $$;

-- HMAC-SHA-256 with the two padded keys.
create or replace function runi_sql.hmac(i bytea, o bytea, x bytea) returns bytea language sql stable as $$
  select runi_sql.sha256(o || runi_sql.sha256(i || x)) $$;

-- The first 26 digits of a digest in base 32.
create or replace function runi_sql.token(x bytea) returns text language sql stable as $$
  select 'tok_' || string_agg(substr('abcdefghijklmnopqrstuvwxyz234567',
  1 + (((get_byte(x, 5 * n / 8) << 8 | get_byte(x, 5 * n / 8 + 1)) >> (11 - 5 * n % 8)) & 31), 1), '' order by n)
  from generate_series(0, 25) as n $$;

-- Fails if a text has not given a value.
create or replace function runi_sql.parsed(v anyelement, x text) returns anyelement language plpgsql stable as $$
begin
  if v is null and x is not null then raise invalid_text_representation; end if;
  return v;
end $$;

-- Fails for a negative number.
create or replace function runi_sql.sqrt(x double precision) returns double precision language sql stable as $$
  select sqrt(x) $$;

-- Does not fail for any number.
create or replace function runi_sql.ln(x double precision) returns double precision language sql stable as $$
  select case when x > 0 then ln(x) when x = 0 then cast('-inf' as double precision) when x < 0 then cast('nan' as double precision) end $$;

-- Does not fail for any number.
create or replace function runi_sql.log10(x double precision) returns double precision language sql stable as $$
  select case when x > 0 then log10(x) when x = 0 then cast('-inf' as double precision) when x < 0 then cast('nan' as double precision) end $$;

-- Does not fail for any number.
create or replace function runi_sql.exp(x double precision) returns double precision language sql stable as $$
  select case when x < -745.1332191019411 then 0 when x > 709.782712893384 then x + cast('inf' as double precision) else exp(x) end $$;

-- Fails only for a negative power of zero.
create or replace function runi_sql.power(a double precision, b double precision) returns double precision language sql stable as $$
  select case when a < 0 and a > '-inf' and b <> trunc(b) then cast('nan' as double precision) else power(a, b) end $$;

-- Keeps NaN.
create or replace function runi_sql.signum(x double precision) returns double precision language sql stable as $$
  select case when x = 'nan' then x else sign(x) end $$;

-- A position in a text, which cannot overflow.
create or replace function runi_sql.clamp(x bigint) returns integer language sql stable as $$
  select cast(case when x > 1000000000 then 1000000000 when x < -1000000000 then -1000000000 else x end as integer) $$;

-- A start below 1 lies before the text. Fails for a negative length.
create or replace function runi_sql.substr(x text, s integer, n integer) returns text language sql stable as $$
  select substr(x, s, n) $$;
