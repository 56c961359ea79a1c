/**
 * Stores values in an existing application table. Some columns form the key, and the other columns are the properties
 * of the value.
 *
 * Each write has a stamp, a number that orders the writes of a key. The stamps are kept in an auxiliary table. A write
 * transaction has three steps:
 * 1. Store each stamp that is higher than the key's stored stamp. This also locks the stamps.
 * 2. Lock and read the rows whose stamps increased.
 * 3. Write only the properties that differ. A load may round a column's value, so writing back an unchanged property
 *    could alter the column.
 *
 * The steps must be separate statements. A single statement would miss a row that was inserted during the wait in step
 * 1.
 *
 * Each read also checks that the table's columns have not changed.
 */

import { isRow, membersOf } from '../../client/stores/row-format.ts'
import { type Layout, type TableRow, TemporaryRefusal } from '../../client/stores/table-store.ts'
import { quoteKey } from '../../kernel/errors.ts'
import { misconfigured, quoted, refusal } from '../stores/store-calls.ts'
import {
  type Begin,
  batchesOf,
  type Column,
  createIfMissing,
  nameOf,
  type Relation,
  revisionOf,
  STAMP_TYPE,
  type Table,
  TableChanged,
} from './catalog.ts'
import {
  cellOf,
  hasUnknownType,
  isLocalTime,
  isReadAsText,
  isUnchanged,
  mayHaveFloats,
} from './column-values.ts'
import type { Query } from './connections.ts'
import { beginOfWrite, writeBatch } from './rejections.ts'
import { type KeyPattern, RowKeys } from './row-keys.ts'
import { checkLoad, HAS_EXACT_FLOATS, HAS_USUAL_TEXTS, IS_ORDINARY, stateOf } from './sessions.ts'

export interface TableOptions {
  readonly key: KeyPattern
  readonly columns: readonly string[] | undefined
}

type Loaded = Record<string, unknown>

/**
 * The rows that one statement writes. Each row is a JSON object with the properties `k0`, `k1`, … for the key columns
 * and `c0`, `c1`, … for the other columns.
 */
interface Group {
  readonly isNew: boolean
  readonly columns: readonly Column[]
  readonly rows: { readonly json: string }[]
}

export class ExistingTable<V> implements Table<V> {
  readonly relation: Relation
  readonly stamps: string
  readonly generations: string
  readonly layout: Layout
  readonly #place: string
  readonly #table: string
  readonly #keys: RowKeys
  readonly #members: ReadonlyMap<string, Column>

  /**
   * @param before the table's previous layout, if its definition was read before
   * @throws CacheError CONFIGURATION
   */
  constructor(place: string, relation: Relation, { key, columns }: TableOptions, before: Layout | undefined) {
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
    this.relation = relation
    const keys = new RowKeys(place, key.names.map(column), key)
    this.#keys = keys
    const members = columns?.map(column) ?? relation.columns.filter((one) => !keys.columns.includes(one))
    this.#members = new Map(members.map((one) => [one.name, one]))
    const dropped = [...(before?.columnNumbers ?? [])].filter(([, number]) =>
      relation.dropped.includes(number),
    )
    this.layout = {
      members: new Set(this.#members.keys()),
      hasColumnSelection: columns !== undefined,
      writable: namesOf(members.filter((one) => !one.isGenerated && !keys.columns.includes(one))),
      localTimeColumns: namesOf(relation.columns.filter(isLocalTime)),
      keyColumns: key.names,
      columnNumbers: new Map([
        ...dropped,
        ...relation.columns.map(({ name, number }) => [name, number] as const),
      ]),
      createsRows: !keys.columns.some((one) => one.isGenerated),
      canonicalKey: (given) => keys.canonicalKey(given),
    }
  }

  faultOfKey(key: string): string | undefined {
    return this.#keys.isStorable(key) ? undefined : this.#keys.expected
  }

  load(query: Query, keys: readonly string[]): Promise<Map<string, V>> {
    // The cast trusts the application, which declares the row type `V`.
    return this.#read(query, keys, '') as Promise<Map<string, V>>
  }

  async prepareWrites(query: Query): Promise<void> {
    const { columns } = this.#keys
    const isKey = (unique: readonly number[]): boolean =>
      unique.length === columns.length && columns.every(({ number }) => unique.includes(number))
    if (!this.relation.uniques.some(isKey)) {
      const advice = 'make it the primary key, or give it a unique index'
      throw misconfigured(
        this.#place,
        `the key ${namesOf(columns).map(quoted).join(', ')} is not unique; ${advice}`,
      )
    }
    await createIfMissing(
      query,
      this.stamps,
      `key text collate "C" primary key, stamp ${STAMP_TYPE} not null`,
    )
  }

  write(
    outer: Query,
    rows: readonly TableRow<V>[],
    begin: Begin,
    timeoutMs: number | undefined,
  ): Promise<void> {
    const sql = beginOfWrite(timeoutMs)
    const keys = rows.map(({ key }) => key)
    return writeBatch(outer, {
      place: this.#place,
      rows,
      begin: (query) => begin(query, sql),
      write: async (query) => {
        const { isSecured } = await begin(query, sql)
        const newer = await this.#raiseStamps(query, rows)
        if (newer.length > 0) await this.#change(query, newer, isSecured)
        await query('commit')
      },
      locked: async (query) => {
        const free = await this.#read(query, keys, 'for no key update of t skip locked')
        return [...(await this.#read(query, keys, '')).keys()].filter((key) => !free.has(key))
      },
    })
  }

  /**
   * Reads the rows with the given keys, with `locking` as the locking clause.
   * @throws TableChanged if the columns have changed since the definition was read
   */
  async #read(query: Query, asked: readonly string[], locking: string): Promise<Map<string, Loaded>> {
    const keys = asked.filter((key) => this.#keys.partsOf(key) !== undefined)
    const members = [...this.#members.values()]
    const selected = members.map((one) => `t.${quoted(one.name)}${isReadAsText(one) ? '::text' : ''}`)
    const parameters = this.#keys.parameters(keys)
    const oid = `$${parameters.length + 1}::regclass`
    let isOrdinary = IS_ORDINARY
    if (members.some(mayHaveFloats)) isOrdinary += ` and ${HAS_EXACT_FLOATS}`
    if (members.some(hasUnknownType)) isOrdinary += ` and ${HAS_USUAL_TEXTS}`
    const rows = await query<[string, string | null, string | null, ...unknown[]]>(
      `select ${revisionOf(oid)}, ${stateOf(oid, isOrdinary)}, found.* from (select) as always left join (
         select ${['k.n::text', ...selected]} from ${this.#table} t, ${this.#keys.list}
         where ${this.#keys.among} and ${isOrdinary} ${locking}
       ) as found on true`,
      ...parameters,
      this.#table,
    )
    const found = new Map<string, Loaded>()
    for (const [revision, , number, ...cells] of rows) {
      if (revision !== this.relation.revision) throw new TableChanged(this.#place)
      const key = keys[Number(number) - 1]
      if (key === undefined) continue
      if (found.has(key))
        throw misconfigured(this.#place, `several rows have the key ${quoteKey(key)}; choose unique columns`)
      found.set(key, Object.fromEntries(members.map((one, i) => [one.name, cells[i]])))
    }
    if (locking === '') await checkLoad(query, this.#place, this.#table, rows[0]?.[1], found.size)
    return found
  }

  /**
   * Returns the rows that are newer than the last write of their key, and records their stamps (the numbers that order
   * writes).
   */
  async #raiseStamps(query: Query, rows: readonly TableRow<V>[]): Promise<TableRow<V>[]> {
    const raised = await query<[string]>(
      `insert into ${this.stamps} as t (key, stamp) select * from unnest($1::text[], $2::numeric[])
       on conflict (key) do update set stamp = excluded.stamp where t.stamp < excluded.stamp returning key`,
      rows.map((row) => row.key),
      rows.map((row) => row.stamp),
    )
    const keys = new Set(raised.flat())
    return rows.filter((row) => keys.has(row.key))
  }

  /** Applies the rows, with one statement for all deletions and one update or insert per distinct set of columns. */
  async #change(query: Query, rows: readonly TableRow<V>[], isSecured: boolean): Promise<void> {
    const written = rows.flatMap(({ key, value }) => (value === undefined ? [] : [key]))
    const present = await this.#read(query, written, 'for no key update of t')
    const deleted: string[] = []
    const groups = new Map<string, Group>()
    for (const row of rows) {
      const parts = this.#keys.partsOf(row.key)
      if (parts === undefined) throw this.#refusal(row.key, this.#keys.expected)
      if (row.value === undefined) deleted.push(row.key)
      else this.#add(groups, row, parts, present.get(row.key))
    }
    if (deleted.length > 0) await this.#delete(query, deleted, isSecured)
    for (const group of groups.values())
      for (const batch of batchesOf(group.rows))
        await query(this.#statement(group), `[${batch.map(({ json }) => json).join()}]`)
  }

  /**
   * Deletes the rows and, under row-level security, verifies that they are gone. A forbidden insert or update fails,
   * but a forbidden delete silently skips the row.
   */
  async #delete(query: Query, keys: readonly string[], isSecured: boolean): Promise<void> {
    const { list, among } = this.#keys
    const seen = isSecured ? [...(await this.#read(query, keys, '')).keys()] : []
    await query(`delete from ${this.#table} t using ${list} where ${among}`, ...this.#keys.parameters(keys))
    const [kept] = seen.length === 0 ? [] : (await this.#read(query, seen, '')).keys()
    if (kept !== undefined) throw this.#refusal(kept, 'row security does not let this role delete it')
  }

  /**
   * Adds a row to the group of rows that write the same columns.
   * @param stored the row's current content, or undefined for a new row
   */
  #add(
    groups: Map<string, Group>,
    row: TableRow<V>,
    parts: readonly string[],
    stored: Loaded | undefined,
  ): void {
    const { key } = row
    const isNew = stored === undefined
    const given = this.#membersOf(row)
    const texts = this.#keys.columns.map(({ name }, i) => {
      const text = given.has(name) ? this.#keys.textOf(i, given.get(name), parts[i]) : parts[i]
      if (text === undefined) throw this.#refusal(key, `the member ${quoted(name)} differs from the key`)
      return `"k${i}":${JSON.stringify(text)}`
    })
    if (isNew && !this.layout.createsRows)
      throw this.#refusal(
        key,
        'there is no such row, and only the database gives out keys (GENERATED ALWAYS)',
      )
    const columns = this.layout.writable
      .filter(
        (name) =>
          given.has(name) &&
          (isNew || !isUnchanged(given.get(name), stored[name], this.layout.localTimeColumns.includes(name))),
      )
      .flatMap((name) => this.#members.get(name) ?? [])
    if (!isNew && columns.length === 0) return
    const cells = columns.map((column, i) => {
      try {
        return `"c${i}":${cellOf(column, given.get(column.name))}`
      } catch (cause) {
        throw this.#refusal(key, `the member ${quoted(column.name)} cannot be stored (${String(cause)})`)
      }
    })
    const id = `${isNew}${columns.map(({ number }) => number)}`
    const group = groups.getOrInsertComputed(id, () => ({ isNew, columns, rows: [] }))
    group.rows.push({ json: `{${[...texts, ...cells]}}` })
  }

  #statement({ isNew, columns }: Group): string {
    const keys = this.#keys
    const names = namesOf(columns).map(quoted)
    const keyTypes = isNew ? keys.columns.map(({ type }, i) => `k${i} ${type}`) : keys.definitions
    const rows = `json_to_recordset($1::json) as k(${[...keyTypes, ...columns.map(({ type }, i) => `c${i} ${type}`)]})`
    if (!isNew)
      return `update ${this.#table} t set ${names.map((name, i) => `${name} = k.c${i}`)} from ${rows} where ${keys.matches}`
    const keyNames = namesOf(keys.columns).map(quoted)
    // Use an upsert, because the application may have inserted the row since this transaction looked for it.
    const onConflict =
      names.length === 0 ? 'nothing' : `update set ${names.map((name) => `${name} = excluded.${name}`)}`
    return `insert into ${this.#table} (${[...keyNames, ...names]}) select * from ${rows} on conflict (${keyNames}) do ${onConflict}`
  }

  /**
   * Returns the properties of the value that are not undefined. Throws if a property has no column, unless the column
   * was dropped after the value was written to the cache.
   */
  #membersOf({ key, value, columnBits = 0n }: TableRow<V>): Map<string, unknown> {
    if (!isRow(value)) throw this.#refusal(key, 'the value is not an object with columns as its members')
    const given = new Map(membersOf(value))
    const foreign = [...given.keys()].filter(
      (name) => !this.#members.has(name) && !this.layout.keyColumns.includes(name),
    )
    if (foreign.length === 0) return given
    const unlisted = foreign.find((name) => this.relation.columns.some((column) => column.name === name))
    // Refuse the row, but allow later retries. Another release of the application may list the missing column in
    // `columns`, or a migration may add the column to the table.
    if (unlisted !== undefined)
      throw this.#refusal(
        key,
        `the member ${quoteKey(unlisted)} is not in the option \`columns\``,
        TemporaryRefusal,
      )
    // Properties without a column are acceptable if their columns were dropped after the value was cached. PostgreSQL
    // does not keep the name of a dropped column, so compare only the number of such properties with the number of
    // dropped columns.
    const dropped = this.relation.dropped.filter((number) => (columnBits >> BigInt(number)) & 1n)
    if (dropped.length >= foreign.length) return given
    throw this.#refusal(key, `it has no column ${foreign.map(quoteKey).join(' or ')}`, TemporaryRefusal)
  }

  #refusal(key: string, reason: string, kind?: typeof TemporaryRefusal): Error {
    return refusal(this.#place, [{ key }], reason, undefined, kind)
  }
}

function namesOf(columns: readonly Column[]): string[] {
  return columns.map(({ name }) => name)
}
