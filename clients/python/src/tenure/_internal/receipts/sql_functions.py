"""The words that may precede a parenthesis in a query that writes nothing: keywords, and the
built-in functions of PostgreSQL, MySQL and SQLite."""

import re

_WORDS = """
against all and any array as between by case cube distinct else escape except exists filter for
from group grouping having ilike in interval intersect is join lateral like limit match materialized
not offset on only or over recursive rollup row select sets some then union using values when where
with within zone copy bernoulli system repeatable operator

bit char character date datetime decimal float numeric time timestamp timestamptz varchar varying

avg bit_and bit_count bit_length bit_or bit_xor bool_and bool_or corr count covar_pop covar_samp
cume_dist dense_rank every first_value group_concat lag last_value lead max min mode nth_value ntile
percent_rank percentile_cont percentile_disc rank row_number std stddev stddev_pop stddev_samp
string_agg sum total var_pop var_samp variance any_value

cast coalesce convert greatest if ifnull iif isnull least nullif num_nonnulls num_nulls typeof

abs acos asin atan atan2 cbrt ceil ceiling cos cot degrees div exp floor ln log log10 log2 mod pi
pow power radians rand random round sign sin sqrt tan trunc truncate width_bucket

ascii btrim char_length character_length chr concat concat_ws convert_from convert_to crc32 crypt
decode digest elt encode field find_in_set format hashtext hashtextextended hex initcap instr lcase
left length locate lower lpad ltrim md5 octet_length ord overlay position printf quote quote_ident
quote_literal repeat replace reverse right rpad rtrim sha1 sha2 sha224 sha256 sha384 sha512
similarity soundex split_part starts_with string_to_array strpos substr substring substring_index
translate trim ucase unaccent unhex upper word_similarity strict_word_similarity levenshtein

adddate addtime age clock_timestamp convert_tz curdate curtime date_add date_bin date_format
date_part date_sub date_trunc datediff day dayofmonth dayofweek dayofyear extract from_unixtime hour
isfinite julianday last_day localtime localtimestamp make_date make_interval make_time
make_timestamp make_timestamptz makedate minute month now quarter second statement_timestamp
str_to_date strftime subdate sysdate time_to_sec timediff timestampadd timestampdiff timezone
transaction_timestamp unix_timestamp unixepoch utc_date utc_timestamp week weekday year yearweek

cardinality daterange generate_series generate_subscripts int4range int8range isempty numrange
row_to_json tsrange tstzrange unnest point to_char to_date to_days to_json to_jsonb to_number
to_regclass to_regtype to_timestamp to_tsquery to_tsvector phraseto_tsquery plainto_tsquery
websearch_to_tsquery setweight ts_headline ts_rank ts_rank_cd

changes connection_id current_database current_date current_schema current_setting current_time
current_timestamp current_user currval database found_rows gen_random_uuid last_insert_id
last_insert_rowid lastval nextval row_count schema set_config sleep txid_current
txid_current_if_assigned user uuid uuid_generate_v4 uuidv4 uuidv7 version
"""
_NAMES = frozenset(_WORDS.split())
_FAMILIES = re.compile(r"(?:array|django|jsonb?|regexp|regr|sqlite|st|pg(?!_notify))_")


def is_built_in(word: str) -> bool:
    name = word.removeprefix("pg_catalog.")
    return name in _NAMES or _FAMILIES.match(name) is not None
