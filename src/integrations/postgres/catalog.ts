/** Reads how a table is defined, and creates the tables that are missing. */

import type { Layout, TableRow } from '../../client/stores/table-store.ts'
import { CacheError } from '../../kernel/errors.ts'
import { misconfigured, quoted, sideTableName } from '../stores/store-calls.ts'
import type { Query } from './connections.ts'

export interface Column {
  readonly name: string
  /** The column's `attnum`, starting at 1. The number survives a rename, and is never reused for a later column. */
  readonly number: number
  /**
   * The SQL name of the type, qualified by its schema unless the type is built in. Length and precision are omitted,
   * because assignment to the column applies them.
   */
  readonly type: string
  /** The type with its modifiers, such as `character varying(20)`. A domain is resolved to its underlying type. */
  readonly baseType: string
  /** Whether the column is generated, so that only the database can set it. */
  readonly isGenerated: boolean
  /** The labels of the column's enum type, or null if the type is not an enum. */
  readonly labels: readonly string[] | null
}

export interface Relation {
  /** The table's OID as a decimal string. The OID survives a rename of the table. */
  readonly oid: string
  readonly schema: string
  readonly name: string
  readonly isView: boolean
  readonly columns: readonly Column[]
  /** The numbers of the columns that were dropped. */
  readonly dropped: readonly number[]
  /** The numbers of the columns of each unique index that `ON CONFLICT` can use. */
  readonly uniques: readonly (readonly number[])[]
  /** A text that changes whenever a column of the table is altered (see `revisionOf`). */
  readonly revision: string
}

/** Thrown when the table's columns have changed since its definition was read. */
export class TableChanged extends CacheError {
  constructor(place: string) {
    super('STORAGE_FAILED', `the columns of ${place} keep changing; try again after the migration`)
  }
}

/**
 * Runs `sql`, which begins a write transaction, and reports whether row-level security applies to the table.
 * @throws TableChanged
 */
export type Begin = (query: Query, sql: string) => Promise<{ readonly isSecured: boolean }>

/** Loads and writes values in one kind of table: the store's own key-value table, or an existing application table. */
export interface Table<V> {
  readonly relation: Relation
  /**
   * The quoted names of the two tables that order writes:
   * - `stamps` holds, for each key, the ordering number (stamp) of its last write.
   * - `generations` counts how often the region was recreated, so that a recreated region uses higher stamps.
   */
  readonly stamps: string
  readonly generations: string
  /** Maps the table's columns to the properties of a cached value. Undefined for the store's own key-value table. */
  readonly layout?: Layout
  faultOfKey?(key: string): string | undefined
  /** Loads the values of the keys. @throws the errors of `checkLoad` */
  load(query: Query, keys: readonly string[]): Promise<Map<string, V>>
  /** Creates the auxiliary tables that are needed only for writing. */
  prepareWrites(query: Query): Promise<void>
  /**
   * Writes the rows.
   * @param rows must be sorted by key, so that concurrent writes cannot deadlock
   */
  write(
    query: Query,
    rows: readonly TableRow<V>[],
    begin: Begin,
    timeoutMs: number | undefined,
  ): Promise<void>
}

/** The SQL type of the stamps that order writes. A stamp is below 2^128, which has 39 digits. */
export const STAMP_TYPE = 'numeric(39)'
const NAME_BYTES_MAX = 63
const BATCH_LENGTH_MAX = 8 * 1024 * 1024
/**
 * The id of the advisory lock for creating tables. It is "ringcach" in ASCII, which applications are unlikely to use.
 */
export const CREATION_LOCK = '8244241983206810472'

const DESCRIBE = `
  select json_build_object('oid', c.oid::text, 'schema', n.nspname, 'name', c.relname, 'revision', ${revisionOf('c.oid')},
    'isView', c.relkind = 'v',
    'columns', array(
      select json_build_object(
        'name', a.attname,
        'number', a.attnum,
        'type', ${typeName('a.atttypid', '-1')},
        'baseType', ${typeName('base.type', 'base.modifier')},
        'isGenerated', a.attgenerated <> '' or a.attidentity = 'a',
        'labels', case when base.kind = 'e' then array(select enumlabel from pg_enum where enumtypid = base.type) end)
      from pg_attribute a, lateral (
        with recursive chain(type, modifier) as (
          select a.atttypid, a.atttypmod
          union all select t.typbasetype, t.typtypmod from chain join pg_type t on t.oid = chain.type and t.typtype = 'd')
        select chain.*, t.typtype as kind from chain join pg_type t on t.oid = chain.type and t.typtype <> 'd') base
      where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped order by a.attnum),
    'dropped', array(select attnum from pg_attribute where attrelid = c.oid and attisdropped),
    'uniques', array(
      select to_json((i.indkey::int2[])[0:i.indnkeyatts - 1]) from pg_index i
      where i.indrelid = c.oid and i.indisunique and i.indimmediate and i.indisvalid and i.indpred is null))::text
  from pg_class c join pg_namespace n on n.oid = c.relnamespace where c.oid = to_regclass($1)`

/**
 * Returns SQL for a type's name, qualified by its schema unless the type is built in. `format_type` alone omits a
 * schema on this session's search path, but the next session may have a different path.
 */
function typeName(oid: string, modifier: string): string {
  return `coalesce(
    (select format('%s.%I', typnamespace::regnamespace, typname) from pg_type
     where oid = ${oid} and typnamespace <> 'pg_catalog'::regnamespace),
    format_type(${oid}, ${modifier}))`
}

/**
 * Returns an SQL expression whose value changes whenever a column of the table with this OID is altered. Altering a
 * column rewrites its catalog row, which changes the row's `xmin`.
 */
export function revisionOf(oid: string): string {
  return `(select sum(xmin::text::bigint)::text from pg_attribute where attrelid = ${oid} and attnum > 0)`
}

/**
 * Reads a table's definition from the catalog. Returns undefined if the table does not exist.
 * @param table the quoted table name
 */
export async function describe(query: Query, table: string): Promise<Relation | undefined> {
  const [row] = await query<[string]>(DESCRIBE, table)
  return row === undefined ? undefined : JSON.parse(row[0])
}

/**
 * Finds the store's table. Once the table is known, it is looked up by its qualified name, so that a session with a
 * different `search_path` cannot select a different table.
 * @param table the quoted table name
 * @throws CacheError CONFIGURATION if the table was renamed and no other table has taken its name
 */
export async function locate(
  query: Query,
  place: string,
  table: string,
  before: Relation | undefined,
): Promise<Relation | undefined> {
  const found = await describe(query, before === undefined ? table : nameOf(before))
  if (found !== undefined || before === undefined) return found
  const [moved] = await query<[string]>(
    `select format('%s.%I', relnamespace::regnamespace, relname) from pg_class where oid = $1`,
    before.oid,
  )
  if (moved === undefined) return undefined
  const same = await describe(query, table)
  if (same?.oid === before.oid) return same
  throw misconfigured(place, `it was renamed to ${moved[0]}; rename it back, or correct the option \`table\``)
}

/**
 * Creates the table unless it exists. No privilege is needed if the table exists.
 * @param table the quoted table name
 */
export async function createIfMissing(query: Query, table: string, columns: string): Promise<void> {
  if ((await query('select where to_regclass($1) is not null', table)).length > 0) return
  // Take an advisory lock, because `IF NOT EXISTS` alone fails when two sessions run it concurrently. Both statements
  // run in one transaction.
  await query(
    `select pg_advisory_xact_lock(${CREATION_LOCK}); create table if not exists ${table} (${columns})`,
  )
}

/**
 * Returns the quoted, schema-qualified name of the table, or of its auxiliary table `side`. The result does not depend
 * on how the application spells the table's name.
 */
export function nameOf({ schema, name }: Relation, side?: 'stamps' | 'generations'): string {
  return `${quoted(schema)}.${quoted(side === undefined ? name : sideTableName(name, side, NAME_BYTES_MAX))}`
}

/** Divides rows into batches of at most 8 Mi characters of JSON. A longer row gets a batch of its own. */
export function* batchesOf<Row extends { readonly json: string | null }>(
  rows: Iterable<Row>,
): Generator<Row[]> {
  let batch: Row[] = []
  let length = 0
  for (const row of rows) {
    const rowLength = row.json?.length ?? 0
    if (batch.length > 0 && length + rowLength > BATCH_LENGTH_MAX) {
      yield batch
      batch = []
      length = 0
    }
    batch.push(row)
    length += rowLength
  }
  if (batch.length > 0) yield batch
}
