import { type EntryIndex, type EntryTable, NIL } from '../entry-table.ts'
import { EntryList } from './entry-list.ts'
import { InheritedEntries, type WrittenMs } from './inherited-entries.ts'
import type { EvictionPolicy } from './policy.ts'

/**
 * First in, first out, by the last write: a new value moves the entry to the end. Entries show when they were written,
 * so a new primary evicts in the same order as the previous one.
 */
export class FifoPolicy implements EvictionPolicy {
  readonly #list: EntryList
  readonly #inherited: InheritedEntries

  constructor(table: EntryTable, writtenMs: WrittenMs) {
    this.#list = new EntryList(table)
    this.#inherited = new InheritedEntries(table, writtenMs)
  }

  inserted(e: EntryIndex): void {
    this.#list.append(e)
  }

  inherited(entries: readonly EntryIndex[]): void {
    this.#inherited.add(entries)
  }

  touched(): void {}

  removed(e: EntryIndex): void {
    this.#inherited.remove(e, this.#list)
  }

  victim(): EntryIndex {
    const { first } = this.#list
    const { oldest } = this.#inherited
    return oldest !== NIL && (first === NIL || this.#inherited.isOlder(oldest, first)) ? oldest : first
  }

  *entries(): Generator<EntryIndex> {
    yield* this.#inherited
    yield* this.#list
  }
}
