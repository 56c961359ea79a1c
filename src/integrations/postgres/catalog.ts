/** Reads how a table is defined, and creates the tables that are missing. */

import type { StoreRow } from '../../client/stores/data-store.ts'
import { quoted, sideTableName } from '../stores/store-calls.ts'
import type { Query } from './connections.ts'

export interface Column {
  readonly name: string
  /** As in SQL, without a length or precision: assignment to the column applies those. */
  readonly type: string
  /** Such as `character varying(20)`. For a domain, its underlying type. */
  readonly baseType: string
  /** Whether only the database sets it. */
  readonly isGenerated: boolean
  /** Whether it alone has a unique index that `ON CONFLICT` can use. */
  readonly isUnique: boolean
}

export interface Relation {
  readonly schema: string
  readonly name: string
  readonly columns: readonly Column[]
}

/** A way to keep values in a table. */
export interface Table<V> {
  /** Quoted names of the tables with the column `stamp`, and with the generations. */
  readonly stamps: string
  readonly generations: string
  load(query: Query, keys: readonly string[]): Promise<Map<string, V>>
  /** Creates what only writers need. */
  prepareWrites(query: Query): Promise<void>
  /** @param rows sorted by key, so that concurrent writes cannot deadlock */
  write(query: Query, rows: readonly StoreRow<V>[]): Promise<void>
}

/** A stamp is below 2^128, which has 39 digits. */
export const STAMP_TYPE = 'numeric(39)'
const NAME_BYTES_MAX = 63
const BATCH_LENGTH_MAX = 8 * 1024 * 1024
/** Any number that applications are unlikely to lock: "ringcach" in ASCII. */
const CREATION_LOCK = '8244241983206810472'

const DESCRIBE = `
  select json_build_object('schema', n.nspname, 'name', c.relname, 'columns', array(
    select json_build_object(
      'name', a.attname,
      'type', format_type(a.atttypid, -1),
      'baseType', case t.typtype when 'd' then format_type(t.typbasetype, t.typtypmod)
        else format_type(a.atttypid, a.atttypmod) end,
      'isGenerated', a.attgenerated <> '' or a.attidentity = 'a',
      'isUnique', exists(select from pg_index i where i.indrelid = c.oid and i.indisunique and i.indimmediate
        and i.indisvalid and i.indnkeyatts = 1 and i.indkey[0] = a.attnum and i.indpred is null))
    from pg_attribute a join pg_type t on t.oid = a.atttypid
    where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped order by a.attnum))::text
  from pg_class c join pg_namespace n on n.oid = c.relnamespace where c.oid = to_regclass($1)`

/** @param table quoted */
export async function describe(query: Query, table: string): Promise<Relation | undefined> {
  const [row] = await query<[string]>(DESCRIBE, table)
  return row === undefined ? undefined : JSON.parse(row[0])
}

/** Needs no privilege if the table is there. @param table quoted */
export async function createIfMissing(query: Query, table: string, columns: string): Promise<void> {
  if ((await query('select where to_regclass($1) is not null', table)).length > 0) return
  // `IF NOT EXISTS` alone fails when two sessions run it at once. Both statements are one transaction.
  await query(
    `select pg_advisory_xact_lock(${CREATION_LOCK}); create table if not exists ${table} (${columns})`,
  )
}

/** The quoted name of the table or of one beside it. It is the same however the application names the table. */
export function nameOf({ schema, name }: Relation, side?: 'stamps' | 'generations'): string {
  return `${quoted(schema)}.${quoted(side === undefined ? name : sideTableName(name, side, NAME_BYTES_MAX))}`
}

/** Divides rows into batches of at most 8 Mi characters of JSON. A longer row stands alone. */
export function* batchesOf<V, Encoded extends { readonly json: string | null }>(
  rows: readonly StoreRow<V>[],
  encode: (row: StoreRow<V>) => Encoded,
): Generator<Encoded[]> {
  let batch: Encoded[] = []
  let length = 0
  for (const row of rows) {
    const encoded = encode(row)
    const rowLength = row.key.length + (encoded.json?.length ?? 0)
    if (batch.length > 0 && length + rowLength > BATCH_LENGTH_MAX) {
      yield batch
      batch = []
      length = 0
    }
    batch.push(encoded)
    length += rowLength
  }
  if (batch.length > 0) yield batch
}
