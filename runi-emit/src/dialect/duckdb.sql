-- The digits of a decimal without its point.
create or replace macro runi_sql.unscaled(x) as
  cast(replace(cast(x as text), '.', '') as hugeint);

-- `x * factor // y`, without computing that product.
create or replace macro runi_sql.long_division(x, y, factor) as
  (x // y) * factor + (x % y) * factor // y;

-- Null if the text is not JSON. Numbers become marked texts, because DuckDB would read them as floats.
create or replace macro runi_sql.json_value(x) as
  case when json_valid(x) then cast(replace(replace(replace(
  regexp_replace(x, '("(?:[^"\\]|\\.)*")|(-?[0-9][0-9.eE+-]*)', '\1' || chr(1) || '\2' || chr(2), 'g'),
  chr(1) || chr(2), ''), chr(1), '"\u0001#'), chr(2), '"') as json) end;

-- `object`, `array`, `string`, `number`, `boolean`, or `null`, which includes missing values.
create or replace macro runi_sql.json_kind(x) as
  case when starts_with(cast(x as text), '"\u0001#') then 'number' when json_type(x) = 'VARCHAR' then 'string'
  else lower(coalesce(json_type(x), 'null')) end;

-- A JSON value as text, without the quotes of a string.
create or replace macro runi_sql.json_text(x) as
  regexp_replace(x ->> '$', '^\x01#|"\\u0001#([^"]*)"', '\1', 'g');

-- The text of a struct.
create or replace macro runi_sql.json_record(x) as
  cast(to_json(x) as text);

-- The number of decimal places that a number needs, such as 1 for 1.50 and for 15e-1.
create or replace macro runi_sql.places(x) as
  length(split_part(split_part(lower(x), 'e', 1), '.', 2))
  - length(replace(split_part(lower(x), 'e', 1), '.', '')) + length(rtrim(replace(split_part(lower(x), 'e', 1), '.', ''), '0'))
  - cast(coalesce(nullif(split_part(lower(x), 'e', 2), ''), '0') as integer);

-- Adds missing seconds to a timestamp, and removes what not every database reads.
create or replace macro runi_sql.iso_time(x) as
  regexp_replace(replace(replace(upper(regexp_replace(x, '^(.{10}) ', '\1T')), ' ', ''), ',', '.'), '^(.{16})($|[^:])', '\1:00\2');

-- Rounds a half away from zero.
create or replace macro runi_sql.round(x) as
  round(x);

-- Rounds by the exact value, to 1 to 11 places.
create or replace macro runi_sql.round_exact(x, places) as
  round(x, places);

-- Fails for a division by zero.
create or replace macro runi_sql.divide(a, b) as
  case when b = 0 and a is not null then 1 // cast(b as integer) else a / b end;

-- Follows Unicode, in which some letters depend on their neighbours.
create or replace macro runi_sql.lower(x) as
  lower(regexp_replace(replace(x, 'İ', 'i' || chr(775)), '(\pL)Σ(\PL|$)', '\1ς\2', 'g'));

-- Follows Unicode, in which the result may be longer.
create or replace macro runi_sql.upper(x) as
  case when strlen(x) = length(x) then upper(x) else array_to_string(list_transform(string_split(x, ''), lambda c:
  coalesce(map {LONGER_CAPITALS}[c], upper(c))), '') end;

-- Replaces each capital letter by its number in check digits: A is 10.
create or replace macro runi_sql.digits(x) as
  array_to_string(list_transform(string_split(x, ''), lambda c: ascii(c) - case when ascii(c) > 64 then 55 else 48 end), '');

-- Whether digits end with their Luhn check digit.
create or replace macro runi_sql.luhn(x) as
  list_sum(list_transform(string_split(reverse(x), ''), lambda c, n:
  ascii(case when n % 2 = 0 then translate(c, '0123456789', '0246813579') else c end) - 48)) % 10 = 0;

-- The remainder of a long number.
create or replace macro runi_sql.mod97(x) as
  list_reduce(list_transform(string_split(x, ''), lambda c: ascii(c) - 48), lambda rest, digit: (rest * 10 + digit) % 97);

-- The bytes that are written in hexadecimal digits.
create or replace macro runi_sql.bytes(x) as
  unhex(x);

-- The bytes of a text.
create or replace macro runi_sql.utf8(x) as
  encode(x);

-- Bytes in small hexadecimal digits.
create or replace macro runi_sql.hex(x) as
  lower(hex(x));

-- A digest as bytes.
create or replace macro runi_sql.sha256(x) as
  unhex(sha256(x));

-- The key of an HMAC (RFC 2104), combined with the byte 36 or 5c.
create or replace macro runi_sql.pad(k, pad) as
  cast(xor(cast(unhex(repeat(pad, 64)) as bit),
  cast(unhex(rpad(case when octet_length(k) > 64 then sha256(k) else hex(k) end, 128, '0')) as bit)) as blob);

-- HMAC-SHA-256 with the two padded keys.
create or replace macro runi_sql.hmac(i, o, x) as
  runi_sql.sha256(o || runi_sql.sha256(i || x));

-- The first 26 digits of a digest in base 32.
create or replace macro runi_sql.token(x) as
  list_transform([cast(cast(x as bit) as text)], lambda bits: case when bits is not null then 'tok_' || array_to_string(list_transform(range(26),
  lambda n: substr('abcdefghijklmnopqrstuvwxyz234567', 1 + cast('0b' || substr(bits, 5 * n + 1, 5) as integer), 1)), '') end)[1];

-- Fails if a text has not given a value.
create or replace macro runi_sql.parsed(v, x) as
  coalesce(v, cast_to_type(left(x, 0) || '?', v));

-- Fails for a negative number.
create or replace macro runi_sql.sqrt(x) as
  case when x < 0 then runi_sql.parsed(cast(null as double precision), cast(x as text)) else sqrt(x) end;

-- Does not fail for any number.
create or replace macro runi_sql.ln(x) as
  case when x > 0 then ln(x) when x = 0 then cast('-inf' as double precision) when x < 0 then cast('nan' as double precision) end;

-- Does not fail for any number.
create or replace macro runi_sql.log10(x) as
  case when x > 0 then log10(x) when x = 0 then cast('-inf' as double precision) when x < 0 then cast('nan' as double precision) end;

-- Does not fail for any number.
create or replace macro runi_sql.exp(x) as
  case when x < -745.1332191019411 then 0 when x > 709.782712893384 then x + cast('inf' as double precision) else exp(x) end;

-- Fails only for a negative power of zero.
create or replace macro runi_sql.power(a, b) as
  case when a = 0 and b < 0 then runi_sql.divide(1, a) when a < 0 and a > '-inf' and b <> trunc(b) then cast('nan' as double precision) else power(a, b) end;

-- Keeps NaN.
create or replace macro runi_sql.signum(x) as
  case when x = 'nan' then x else sign(x) end;

-- A position in a text, which cannot overflow.
create or replace macro runi_sql.clamp(x) as
  cast(case when x > 1000000000 then 1000000000 when x < -1000000000 then -1000000000 else x end as integer);

-- A start below 1 lies before the text. Fails for a negative length.
create or replace macro runi_sql.substr(x, s, n) as
  case when n < 0 and s is not null then runi_sql.parsed(cast(null as integer), x) || ''
  when s < 1 and n is not null then left(x, greatest(s + n - 1, 0)) else substr(x, s, n) end;
