/**
 * The table that the store creates for itself, with columns for the key, the value and the stamp that orders writes. A
 * deleted row remains as a tombstone, with its stamp and a null value.
 *
 * A batch is written by one statement but takes three round trips. PostgreSQL locks the table as soon as it parses the
 * statement, so the time limits must be set in an earlier round trip.
 *
 * Values have the type `json`, because `jsonb` would reorder their properties and costs more to write.
 */

import { misconfigured } from '../stores/store-calls.ts'
import { TaggedJson } from '../stores/tagged-json.ts'
import {
  batchesOf,
  createIfMissing,
  describe,
  locate,
  nameOf,
  type Relation,
  STAMP_TYPE,
  type Table,
} from './catalog.ts'
import type { Query } from './connections.ts'
import { beginOfWrite, writeBatch } from './rejections.ts'
import { checkLoad, IDLE_MS, IS_ORDINARY, stateOf } from './sessions.ts'

const COLUMNS = `key text collate "C" primary key, value json, stamp ${STAMP_TYPE} not null default 0`

/**
 * Opens the key-value table, and creates it if it is missing.
 * @param name the quoted table name
 * @param before the table's last known definition
 */
export async function openKeyValueTable<V>(
  query: Query,
  place: string,
  name: string,
  before: Relation | undefined,
): Promise<Table<V>> {
  let relation = await locate(query, place, name, before)
  if (relation === undefined) {
    const created = before === undefined ? name : nameOf(before)
    await createIfMissing(query, created, COLUMNS)
    relation = await describe(query, created)
  }
  const missing = ['key', 'value', 'stamp'].find((one) => !relation?.columns.some(({ name }) => name === one))
  if (relation === undefined || missing !== undefined) {
    const advice = 'to use a table of your own, name its key column in the option `key`'
    throw misconfigured(place, `it has no column "${missing}"; ${advice}`)
  }
  const table = nameOf(relation)
  const values = new TaggedJson<V>(place)
  const select = `
    select key, value::text from ${table} where key = any($1::text[]) and value is not null and ${IS_ORDINARY}
    union all select null, ${stateOf('$2::regclass')}`
  // The transaction begins with an extended idle timeout, so that there is time to send a large batch. Once the batch
  // has arrived, this statement resets the timeout to `IDLE_MS` before it locks any rows.
  const upsert = `
    insert into ${table} as t (key, value, stamp)
    select v.* from set_config('idle_in_transaction_session_timeout', '${IDLE_MS}', true) as limited,
      unnest($1::text[], $2::json[], $3::numeric[]) as v
    on conflict (key) do update set value = excluded.value, stamp = excluded.stamp where t.stamp < excluded.stamp`
  const locked = `
    select key from ${table} where key = any($1::text[])
    except select * from (select key from ${table} where key = any($1::text[]) for no key update skip locked) as free`

  return {
    relation,
    stamps: table,
    generations: nameOf(relation, 'generations'),
    async load(query, keys) {
      const possible = keys.filter((key) => !key.includes('\0'))
      const rows = await query<[string | null, string]>(select, possible, table)
      await checkLoad(query, place, table, rows.find(([key]) => key === null)?.[1], rows.length - 1)
      return new Map(rows.flatMap(([key, json]) => (key === null ? [] : [[key, values.read(key, json)]])))
    },
    async prepareWrites() {},
    async write(outer, rows, begin, timeoutMs) {
      const encoded = rows.map(({ key, value, stamp }) => ({
        key,
        stamp,
        json: value === undefined ? null : values.write(key, value),
      }))
      for (const batch of batchesOf(encoded)) {
        const keys = batch.map((row) => row.key)
        const columns = [keys, batch.map((row) => row.json), batch.map((row) => row.stamp)]
        const length = batch.reduce((sum, { key, json }) => sum + key.length + (json?.length ?? 0), 0)
        const sql = beginOfWrite(timeoutMs, length)
        await writeBatch(outer, {
          place,
          rows: batch,
          begin: (query) => begin(query, sql),
          write: async (query) => {
            await begin(query, sql)
            await query(upsert, ...columns)
            await query('commit')
          },
          locked: async (query) => (await query<[string]>(locked, keys)).flat(),
        })
      }
    },
  }
}
