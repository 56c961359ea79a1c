/**
 * Extends `DataStore` for stores whose values are the rows of an application's table. A write changes only the columns
 * that its value names, and the stored row may differ from the written one, for example through triggers.
 */

import { CacheError, type ErrorCode } from '../../kernel/errors.ts'
import { shareClass } from '../../kernel/shared-classes.ts'
import { type DataStore, StoreRefusal, type StoreRow } from './data-store.ts'

export interface Layout {
  /** The members of a loaded row. */
  readonly members: ReadonlySet<string>
  /** Whether the application has selected the columns. Another release of the application may have selected more. */
  readonly hasColumnSelection: boolean
  /** The members that a write can change. A value that has all of them counts as a whole row. */
  readonly writable: readonly string[]
  /** Members whose Date stands for a local time, so that it depends on the time zone of the process. */
  readonly localTimeColumns: readonly string[]
  readonly keyColumns: readonly string[]
  /**
   * The number of each column in its table, from 1. It includes columns that the store has seen before they were
   * dropped.
   */
  readonly columnNumbers: ReadonlyMap<string, number>
  /** Whether a write can insert a row. It cannot if only the database may generate keys. */
  readonly createsRows: boolean
  /** Returns the canonical spelling of a key, so that all spellings that name one row share one cache entry. */
  canonicalKey(key: string): string
}

export interface TableRow<V> extends StoreRow<V> {
  /** Bit n is set if the value named column number n when it was written. The column may have been dropped since. */
  readonly columnBits?: bigint
}

export interface TableSource {
  /** The layout as the store last read it, or undefined before the first read. */
  readonly layout: Layout | undefined
  /** Reads the layout again. */
  describe(signal: AbortSignal): Promise<void>
}

export interface TableStore<V> extends DataStore<V> {
  readonly table?: TableSource | undefined
  /** Returns the reason why the key is invalid for this table, or undefined if none is known. */
  faultOfKey?(key: string): string | undefined
}

/** A refusal that may end when other rows or the table change, such as a foreign key whose parent row is missing. */
export class TemporaryRefusal extends StoreRefusal {
  static {
    shareClass(TemporaryRefusal, 'TemporaryRefusal')
  }
}

/** The database has rolled a write back for a reason other than its data, such as a lock. */
export class StoreRollback extends CacheError {
  static {
    shareClass(StoreRollback, 'StoreRollback')
  }

  /** The cause: the keys of the offending rows, `'table'` if any row would fail, or undefined if it is unknown. */
  readonly of: readonly string[] | 'table' | undefined

  constructor(code: ErrorCode, message: string, of: StoreRollback['of'], cause: unknown) {
    super(code, message, { cause })
    this.of = of?.length === 0 ? undefined : of
  }
}

/** Another transaction has locked the whole table, as a migration does. */
export class TableLocked extends StoreRollback {
  static {
    shareClass(TableLocked, 'TableLocked')
  }
}
