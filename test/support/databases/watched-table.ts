/**
 * An in-memory table. A write changes only the columns that its value contains, and a batch is stored completely or not
 * at all.
 */

import type { StoreRow } from '../../../src/client/stores/data-store.ts'
import type { Row } from '../../../src/client/stores/local-times.ts'
import { membersOf } from '../../../src/client/stores/row-format.ts'
import {
  type Layout,
  StoreRollback,
  type TableSource,
  TemporaryRefusal,
} from '../../../src/client/stores/table-store.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { WatchedStore } from './watched-store.ts'

export class WatchedTable extends WatchedStore<Row> {
  /** Maps each column to its default value. A test may add columns. */
  defaults: Row
  local: readonly string[] = []
  createsRows = true
  /** Simulates a database trigger, which takes the written row and returns the row to store. */
  trigger: (row: Row) => Row = (row) => row
  refusesForNow: (row: StoreRow<Row>) => boolean = () => false
  readonly locked: Set<string> = new Set()
  /** Chooses the rows that a `StoreRollback` error names as its cause. By default, these are the locked rows. */
  blames: (locked: string[]) => StoreRollback['of'] = (locked) => locked
  readonly unreadable: Set<string> = new Set()
  beforeDescribe: (() => Promise<void>) | undefined
  readonly table: TableSource = this.newSource()

  constructor(defaults: Row, rows: Record<string, Row> = {}) {
    super(rows)
    this.defaults = defaults
  }

  /** Creates a `TableSource` with its own cached layout of the table, as another process would have. */
  newSource(): TableSource {
    const source = {
      layout: undefined as Layout | undefined,
      describe: async (): Promise<void> => {
        await this.beforeDescribe?.()
        if (this.isDown) throw new Error('connection refused')
        const names = Object.keys(this.defaults)
        source.layout = {
          members: new Set(names),
          hasColumnSelection: false,
          writable: names,
          localTimeColumns: this.local,
          keyColumns: ['id'],
          columnNumbers: new Map(['id', ...names].map((name, i) => [name, i + 1])),
          createsRows: this.createsRows,
          canonicalKey: (key) => key.toLowerCase(),
        }
      },
    }
    return source
  }

  faultOfKey(key: string): string | undefined {
    return key.includes(' ') ? 'a key has no spaces' : undefined
  }

  override async load(keys: readonly string[], signal: AbortSignal): Promise<ReadonlyMap<string, Row>> {
    const rows = await super.load(keys, signal)
    const key = keys.find((one) => this.unreadable.has(one))
    if (key !== undefined) throw new CacheError('SERIALIZATION', 'the row cannot be read', { key })
    return new Map([...rows].map(([one, row]) => [one, { ...this.defaults, ...row }]))
  }

  protected override toStored(rows: readonly StoreRow<Row>[]): readonly StoreRow<Row>[] {
    const locked = rows.map(({ key }) => key).filter((key) => this.locked.has(key))
    if (locked.length > 0)
      throw new StoreRollback('STORAGE_FAILED', 'a row is locked', this.blames(locked), undefined)
    if (rows.some(this.refusesForNow)) throw new TemporaryRefusal('the parent is missing')
    return rows.map(({ key, value, stamp }) => {
      if (value === undefined) return { key, value, stamp }
      const members = membersOf(value)
      if (members.some(([name]) => !(name in this.defaults))) throw new TemporaryRefusal('no such column')
      const row = { ...this.defaults, ...this.rows.get(key), ...Object.fromEntries(members) }
      return { key, value: this.trigger(row), stamp }
    })
  }
}
