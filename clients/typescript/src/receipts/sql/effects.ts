/** Tells from a statement's text what it does to its transaction. */

import type { Dialect } from "../adapter.js";

/**
 * - "none": it touches no table, like a savepoint or a setting.
 * - "read": a plain read, which uses the transaction's snapshot.
 * - "lock": a locking read.
 * - "call": a query that calls a function of the application, which may write.
 * - "write": a write, or a statement that is not understood.
 */
export type Effect = (typeof EFFECTS)[number];

const EFFECTS = ["none", "read", "lock", "call", "write"] as const;

/** Comments, strings and quoted names. */
const OPAQUE = {
  postgresql:
    /--.*|\/\*[^]*?\*\/|\be'(?:[^'\\]|\\[^]|'')*'|'[^']*'|"[^"]*"|(\$(?:[a-z_]\w*)?\$)[^]*?\1/g,
  mysql: /(?:--\s|#).*|\/\*(?!m?!)[^]*?\*\/|'(?:[^'\\]|\\[^])*'|"(?:[^"\\]|\\[^])*"|`[^`]*`/g,
};
const PLAIN_WRITE = /^\s*(insert|update|delete)\b/i;
const CONTROL = /^(savepoint|release|rollback|begin|start|commit|set|reset|show|use|close|$)/;
const QUERY = /^(select|with|values|table|explain|describe|declare|fetch|move)\b/;
const LOCKING = /\bfor\s+(no\s+key\s+update|key\s+share|update|share)\b|\block\s+in\s+share\b/g;
const WRITING = /\b(insert\s+into|update|delete|merge\s+into|into(?!\s*@))\b/;
const ADVISORY = /\b(pg_(try_)?advisory_\w+|get_lock)\s*\(/;
/** A name before a parenthesis, unless it is an alias, a type or a common table expression. */
const CALLED = /(\bas\s+|::\s*|\bwith\s+(?:recursive\s+)?)?\b([a-z_][\w$]*)\s*\(/g;

/** Keywords, and the functions of both databases that write nothing which a rollback would undo. */
const HARMLESS = new RegExp(
  `^(${`select from where and or not in exists any all some on using as join lateral over filter group by
  having union intersect except values when then else case between like ilike distinct limit offset
  materialized row array cast convert interval rollup cube sets index key partition against match
  explain zone is to of window
  count sum avg min max every bool_and bool_or bit_\\w+ stddev\\w* var_pop var_samp variance mode
  percentile_cont percentile_disc string_agg group_concat row_number rank dense_rank ntile lag lead
  first_value last_value nth_value coalesce nullif ifnull isnull if greatest least
  abs ceil ceiling floor round trunc truncate mod power pow sqrt exp ln log sign random rand
  sin cos tan cot asin acos atan atan2 radians degrees pi log2 log10 cbrt div width_bucket
  cume_dist percent_rank any_value corr varying char ascii chr crc32 sha512 word_similarity levenshtein
  minute second week weekday quarter dayof(week|month|year) last_day convert_tz str_to_date to_days
  timestampadd timediff (date|ts|tstz|num|int4|int8)range isempty setweight num_(non)?nulls
  lower upper length char_length octet_length concat concat_ws substr substring substring_index left right
  trim btrim ltrim rtrim lpad rpad replace repeat reverse position strpos locate instr split_part format
  initcap translate starts_with regexp_\\w+ md5 sha1 sha2 sha256 encode decode hex unhex hashtext
  unaccent similarity field find_in_set
  now clock_timestamp statement_timestamp transaction_timestamp current_timestamp utc_timestamp curdate
  date time timestamp year month day hour age extract timezone date_(trunc|part|bin|add|sub|format)
  datediff timestampdiff unix_timestamp from_unixtime make_(date|interval|timestamp)
  to_(char|date|number|timestamp|json|jsonb|tsvector|tsquery|regclass) (plain|phrase|websearch_)to_tsquery
  ts_rank ts_rank_cd ts_headline jsonb?_\\w+ row_to_json array_\\w+ string_to_array cardinality unnest
  generate_series gen_random_uuid uuid uuid_generate_v4 st_\\w+
  current_setting set_config current_schema current_database database version connection_id
  last_insert_id found_rows row_count nextval currval lastval sleep pg_sleep pg_backend_pid pg_typeof
  pg_(try_)?advisory_\\w+ get_lock release_lock`
    .trim()
    .replace(/\s+/g, "|")})$`,
);

const CACHE_ENTRIES = 1000;
const CACHE_CHARACTERS = 10_000;
const caches = { postgresql: new Map<string, Effect>(), mysql: new Map<string, Effect>() };

export function effectOf(sql: string | undefined, dialect: Dialect): Effect {
  if (sql === undefined || PLAIN_WRITE.test(sql)) {
    return "write";
  }
  const cache = caches[dialect];
  let effect = cache.get(sql);
  if (effect === undefined) {
    const bare = sql
      .toLowerCase()
      .replace(OPAQUE[dialect], (text) => (/^["`]/.test(text) ? "quoted" : " "));
    const effects = new Set(bare.split(";").map(effectOfOne));
    effect = EFFECTS.findLast((one) => effects.has(one)) ?? "write";
    if (cache.size >= CACHE_ENTRIES) {
      cache.clear();
    }
    if (sql.length <= CACHE_CHARACTERS) {
      cache.set(sql, effect);
    }
  }
  return effect;
}

function effectOfOne(text: string): Effect {
  const statement = text.replace(/^[\s(]+/, "");
  if (CONTROL.test(statement) && !statement.startsWith("set statement")) {
    return "none";
  }
  if (/^lock\b/.test(statement)) {
    return "lock";
  }
  const unlocked = statement.replace(LOCKING, " ");
  if (!QUERY.test(statement) || WRITING.test(unlocked)) {
    return "write";
  }
  for (const [, prefix, name = ""] of unlocked.matchAll(CALLED)) {
    if (prefix === undefined && !HARMLESS.test(name)) {
      return "call";
    }
  }
  if (unlocked !== statement || ADVISORY.test(statement)) {
    return "lock";
  }
  return /\b(from|table)\b/.test(statement) ? "read" : "none";
}

export function mayWrite(effect: Effect): boolean {
  return effect === "write" || effect === "call";
}

/** The text of a query's first argument: a string, a driver's options, or a tagged template. */
export function textOf(query: unknown): string | undefined {
  const { raw, sql, text } = Object(query) as Record<string, unknown>;
  const found = [query, text, sql, Array.isArray(raw) ? raw.join("?") : undefined];
  return found.find((one) => typeof one === "string");
}
