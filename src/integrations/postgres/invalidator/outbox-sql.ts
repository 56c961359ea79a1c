/**
 * Generates the SQL that creates the outbox table and its function, and provides the invalidator's helpers for building
 * SQL.
 */

import { quoted } from '../../stores/store-calls.ts'
import { CREATION_LOCK } from '../catalog.ts'

/** The maximum number of tags, and of keys, in one outbox row. */
const NAMES_MAX = 1000
/** Tags in the outbox are truncated to this length, to bound the size of a batch. Only invalid tags are that long. */
const TAG_CHARACTERS_MAX = 1000
const LOCK = `perform pg_advisory_xact_lock(${CREATION_LOCK});`

/**
 * A `search_path` under which the application's functions, operators and types cannot shadow the built-in definitions.
 */
export const OWN_PATH = 'pg_catalog, pg_temp'

export function outboxName(schema: string): string {
  return `${quoted(schema)}.ringcache_invalidations`
}

export function functionName(schema: string): string {
  return `${quoted(schema)}.ringcache_invalidate`
}

/** Returns the signature of `ringcache_invalidate` as an SQL string literal, for a cast to `regprocedure`. */
export function signature(schema: string): string {
  return literal(`${functionName(schema)}(text, text[], text[])`)
}

/** Returns an SQL expression for the schema's OID, which is null if the schema does not exist. */
export function schemaId(schema: string): string {
  return `to_regnamespace(${literal(quoted(schema))})::oid`
}

/** Quotes text as an SQL string literal that has the same meaning under any `standard_conforming_strings` setting. */
export function literal(text: string): string {
  const constant = `'${text.replaceAll("'", "''")}'`
  return text.includes('\\') ? `E${constant.replaceAll('\\', '\\\\')}` : constant
}

/** Encodes an array as a single SQL literal, so that `pg_stat_statements` has one entry for all array lengths. */
export function arrayOf(texts: readonly string[], type: string): string {
  const elements = texts.map((text) => `"${text.replaceAll(/["\\]/g, '\\$&')}"`)
  return `${literal(`{${elements}}`)}::${type}[]`
}

/** Dollar-quotes a function body, with a delimiter that does not occur in the body. */
export function dollarQuoted(body: string): string {
  let mark = '$$'
  for (let n = 1; `${body}$`.includes(mark); n++) mark = `$q${n}$`
  return `${mark}\n${body}\n${mark}`
}

/**
 * Wraps the statements in one `DO` block, which is atomic even outside a transaction. The block sets `search_path` to
 * `OWN_PATH` for the statements, and restores it afterwards.
 * @param first variable declarations and statements that run beforehand, with the session's `search_path`
 */
export function block(statements: string, first = { variables: '', statements: '' }): string {
  const lines = [
    `declare\n  session_path text := pg_catalog.current_setting('search_path');`,
    first.variables,
    'begin',
    first.statements,
    `  perform pg_catalog.set_config('search_path', '${OWN_PATH}', true);`,
    statements,
    `  perform set_config('search_path', session_path, true);\nend`,
  ]
  return `do ${dollarQuoted(lines.filter((line) => line !== '').join('\n'))};\n`
}

/**
 * Returns part of the SQL statement with which a trigger function asks for its region to be cleared. The caller must
 * prepend everything up to and including the schema name. Never change this text, because it is used to recognize
 * installed trigger functions.
 */
export function clearing(region: string | undefined): string {
  const start = '.ringcache_invalidations (region, clear) values ('
  return region === undefined ? start : `${start}${literal(region)}, true);`
}

/**
 * Returns an SQL condition that is true if the `pg_proc` row `p` is a trigger function that writes to this outbox. If
 * `region` is given, the function must also belong to that region.
 */
export function isTriggerFunction(schema: string, region?: string): string {
  return `p.pronamespace = ${schemaId(schema)} and starts_with(p.proname, 'ringcache_')
      and strpos(p.prosrc, ${literal(clearing(region))}) > 0`
}

/**
 * Returns SQL that creates the schema if it is missing. Unlike `create schema if not exists`, the SQL needs no
 * privilege if the schema exists.
 */
export function schemaSql(schema: string): string {
  return block(`  if ${schemaId(schema)} is null then
    ${LOCK}
    begin
      create schema ${quoted(schema)};
    exception when duplicate_schema then null;
    end;
  end if;`)
}

/**
 * Returns SQL that creates the outbox table and the function `ringcache_invalidate`. Any role can rerun the SQL,
 * because existing objects are left unchanged. The only exception is an older version of the function, which is
 * replaced if the role owns it.
 *
 * The function accepts any argument values, so bad arguments never fail a transaction.
 */
export function outboxSql(schema: string): string {
  const table = outboxName(schema)
  // Every name in the function body includes its schema, because the function runs with the caller's `search_path`.
  // Giving the function its own `search_path` would slow down every call.
  const body = dollarQuoted(`begin
  insert into ${table} (region, tags, keys)
  select coalesce($1, ''),
    pg_catalog.array_remove(pg_catalog.array_agg(pg_catalog.left(tag, ${TAG_CHARACTERS_MAX})), null),
    pg_catalog.array_remove(pg_catalog.array_agg(key), null)
  from rows from (pg_catalog.unnest($2), pg_catalog.unnest($3)) with ordinality as given (tag, key, n)
  group by (n operator(pg_catalog.-) 1) operator(pg_catalog./) ${NAMES_MAX};
end`)
  // Create the index only when the table is new. On an existing table, even `create index if not exists` would block
  // all writers until the migration commits.
  return block(`  if to_regclass(${literal(table)}) is null then
    ${LOCK}
    declare
      writer regrole;
    begin
      create table ${table} (
        id bigint generated always as identity primary key,
        region text not null,
        tags text[] not null default '{}',
        keys text[] not null default '{}',
        clear boolean not null default false,
        created timestamptz not null default clock_timestamp(),
        failed timestamptz,
        error text
      );
      create index on ${table} (failed, id);
      -- Triggers that have outlived the table write to it as the owners of their functions.
      for writer in select distinct p.proowner from pg_proc p where ${isTriggerFunction(schema)} loop
        execute format('grant insert on %s to %s', ${literal(table)}, writer);
      end loop;
    exception when duplicate_table then null;
    end;
  end if;
  if not exists (select from pg_proc where oid = to_regprocedure(${signature(schema)}) and (strpos(prosrc, 'pg_catalog.unnest') > 0
      or not pg_has_role(proowner, 'usage') or not has_schema_privilege(pronamespace, 'create'))) then
    ${LOCK}
    create or replace function ${functionName(schema)}(region text, tags text[] default '{}', keys text[] default '{}')
    returns void language plpgsql as ${body};
  end if;`)
}
