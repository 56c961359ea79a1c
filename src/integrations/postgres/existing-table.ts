/**
 * A table of the application: one column has the key, and the others are the members of the value.
 *
 * Stamps are in a table beside it. A transaction first raises them, which locks them, and then changes the rows whose
 * stamps rose. These must be separate statements: one statement would not see a row that was inserted while it waited
 * for the lock, and would fail to delete it.
 */

import { formOf } from '../../client/codecs/value-form.ts'
import type { StoreRow } from '../../client/stores/data-store.ts'
import { quoteKey } from '../../kernel/errors.ts'
import { misconfigured, quoted, refusal } from '../stores/store-calls.ts'
import {
  batchesOf,
  type Column,
  createIfMissing,
  nameOf,
  type Relation,
  STAMP_TYPE,
  type Table,
} from './catalog.ts'
import { cellOf, isReadAsText, type KeyType, keyTypeOf } from './column-values.ts'
import { asRefusal, type Query } from './connections.ts'

interface EncodedRow {
  readonly key: string
  readonly stamp: bigint
  /** The columns that the value sets, in the order of the table. */
  readonly columns: readonly Column[]
  /** An object with these and the key column; null for a delete. */
  readonly json: string | null
}

/** The timeouts end the transaction of a process that is paused or has given up, so that others get its locks. */
const BEGIN = `begin isolation level read committed;
  set local idle_in_transaction_session_timeout = '5s'; set local lock_timeout = '10s'`

export class ExistingTable<V> implements Table<V> {
  readonly stamps: string
  readonly generations: string
  readonly #place: string
  readonly #table: string
  readonly #key: Column
  readonly #keyType: KeyType
  readonly #members: ReadonlyMap<string, Column>
  readonly #hasChosenMembers: boolean

  /** @throws CacheError CONFIGURATION */
  constructor(place: string, relation: Relation, key: string, members: readonly string[] | undefined) {
    const column = (name: string): Column => {
      const found = relation.columns.find((one) => one.name === name)
      if (found !== undefined) return found
      const all = relation.columns.map((one) => quoted(one.name)).join(', ')
      throw misconfigured(place, `it has no column ${quoted(name)}; add it, or choose from ${all}`)
    }
    this.stamps = nameOf(relation, 'stamps')
    this.generations = nameOf(relation, 'generations')
    this.#place = place
    this.#table = nameOf(relation)
    this.#key = column(key)
    const keyType = keyTypeOf(this.#key)
    if (keyType === undefined) {
      const advice = 'choose a column of an integer type, uuid, text or varchar'
      throw misconfigured(
        place,
        `the key column ${quoted(key)} has the type ${this.#key.baseType}; ${advice}`,
      )
    }
    this.#keyType = keyType
    const columns = members?.map(column) ?? relation.columns.filter((one) => one !== this.#key)
    this.#members = new Map(columns.map((one) => [one.name, one]))
    this.#hasChosenMembers = members !== undefined
  }

  async load(query: Query, keys: readonly string[]): Promise<Map<string, V>> {
    const key = quoted(this.#key.name)
    const members = [...this.#members.values()]
    const selected = members.map((one) => `${quoted(one.name)}${isReadAsText(one) ? '::text' : ''}`)
    const rows = await query<[string, ...unknown[]]>(
      `select ${[`${key}::text`, ...selected]} from ${this.#table} where ${key} = any($1::${this.#keyType.sql}[])`,
      keys.filter(this.#keyType.accepts),
    )
    const found = new Map<string, V>()
    for (const [name, ...cells] of rows) {
      if (found.has(name))
        throw misconfigured(
          this.#place,
          `several rows have the key ${quoteKey(name)}; choose a unique column`,
        )
      // The application says what type its rows have.
      found.set(name, Object.fromEntries(members.map((one, i) => [one.name, cells[i]])) as V)
    }
    return found
  }

  async prepareWrites(query: Query): Promise<void> {
    if (!this.#key.isUnique) {
      const advice = 'make it the primary key, or give it a unique index'
      throw misconfigured(this.#place, `the key column ${quoted(this.#key.name)} is not unique; ${advice}`)
    }
    await createIfMissing(
      query,
      this.stamps,
      `key text collate "C" primary key, stamp ${STAMP_TYPE} not null`,
    )
  }

  async write(query: Query, rows: readonly StoreRow<V>[]): Promise<void> {
    for (const batch of batchesOf(rows, (row) => this.#encode(row))) {
      await query(BEGIN)
      try {
        await this.#change(query, await this.#raiseStamps(query, batch))
        await query('commit')
      } catch (error) {
        const refused = asRefusal(this.#place, batch, error)
        // After any other error the connection is closed.
        if (refused !== error) await query('rollback')
        throw refused
      }
    }
  }

  /** Returns the rows that are newer than what is stored. */
  async #raiseStamps(query: Query, batch: readonly EncodedRow[]): Promise<EncodedRow[]> {
    const raised = await query<[string]>(
      `insert into ${this.stamps} as t (key, stamp) select * from unnest($1::text[], $2::numeric[])
       on conflict (key) do update set stamp = excluded.stamp where t.stamp < excluded.stamp returning key`,
      batch.map((row) => row.key),
      batch.map((row) => row.stamp),
    )
    const keys = new Set(raised.flat())
    return batch.filter((row) => keys.has(row.key))
  }

  /** One statement deletes, and one writes each set of columns. */
  async #change(query: Query, rows: readonly EncodedRow[]): Promise<void> {
    const deleted: string[] = []
    const groups = new Map<string, { readonly columns: readonly Column[]; readonly rows: string[] }>()
    for (const { key, columns, json } of rows) {
      if (json === null) {
        deleted.push(key)
        continue
      }
      const names = columns.map((one) => one.name).join('\0')
      const group = groups.get(names) ?? { columns, rows: [] }
      groups.set(names, group)
      group.rows.push(json)
    }
    if (deleted.length > 0) {
      const matches = `${quoted(this.#key.name)} = any($1::${this.#keyType.sql}[])`
      await query(`delete from ${this.#table} where ${matches}`, deleted)
    }
    for (const group of groups.values()) await query(this.#upsert(group.columns), `[${group.rows.join()}]`)
  }

  /** Updates first: an insert checks NOT NULL on the columns that are left out, even if the row is there. */
  #upsert(columns: readonly Column[]): string {
    const table = this.#table
    const key = quoted(this.#key.name)
    const names = columns.map((one) => quoted(one.name))
    const typed = [this.#key, ...columns].map((one) => `${quoted(one.name)} ${one.type}`)
    const setFrom = (source: string): string => names.map((name) => `${name} = ${source}.${name}`).join()
    const present =
      names.length === 0
        ? `select ${key} from ${table}`
        : `update ${table} t set ${setFrom('v')} from v where t.${key} = v.${key} returning t.${key}`
    return `
      with v as (select * from json_to_recordset($1::json) as v(${typed})), present as (${present})
      insert into ${table} (${[key, ...names]}) overriding system value
      select * from v where not exists (select from present where present.${key} = v.${key})
      on conflict (${key}) do ${names.length === 0 ? 'nothing' : `update set ${setFrom('excluded')}`}`
  }

  #encode({ key, value, stamp }: StoreRow<V>): EncodedRow {
    const keyName = this.#key.name
    if (!this.#keyType.accepts(key))
      throw this.#refusal(
        key,
        `the key is not a value of ${quoted(keyName)} (${this.#key.baseType}) as PostgreSQL prints it`,
      )
    if (value === undefined) return { key, stamp, columns: [], json: null }
    const given = this.#membersOf(key, value)
    const columns = [...this.#members.values()].filter((one) => given.has(one.name) && !one.isGenerated)
    const cells = columns.map((column) => {
      try {
        return `,${JSON.stringify(column.name)}:${cellOf(column, given.get(column.name))}`
      } catch (cause) {
        throw this.#refusal(key, `the member ${quoted(column.name)} cannot be stored (${String(cause)})`)
      }
    })
    return {
      key,
      stamp,
      columns,
      json: `{${JSON.stringify(keyName)}:${JSON.stringify(key)}${cells.join('')}}`,
    }
  }

  /** The members that are defined, without that of the key. */
  #membersOf(key: string, value: V): Map<string, unknown> {
    if (typeof value !== 'object' || value === null || !['record', 'instance'].includes(formOf(value)))
      throw this.#refusal(key, 'the value is not an object with columns as its members')
    const given = new Map<string, unknown>()
    for (const [name, member] of Object.entries(value)) {
      if (member === undefined) continue
      if (name === this.#key.name) {
        if (typeof member === 'object' || String(member) !== key)
          throw this.#refusal(key, `the member ${quoted(name)} differs from the key`)
      } else if (this.#members.has(name)) given.set(name, member)
      else if (this.#hasChosenMembers)
        throw this.#refusal(key, `the member ${quoteKey(name)} is not in the option \`columns\``)
      else throw this.#refusal(key, `it has no column ${quoteKey(name)}`)
    }
    return given
  }

  #refusal(key: string, reason: string): Error {
    return refusal(this.#place, [{ key }], reason)
  }
}
