import type { EntryIndex, EntryTable } from '../entry-table.ts'
import type { EntryList } from './entry-list.ts'
import type { InheritedEntries } from './inherited-entries.ts'
import type { PolicyParts, ReplaceablePolicy } from './policy.ts'
import { QueueId, queueOf } from './queue.ts'

/**
 * Evicts first in, first out, by the time of the last write: a new value moves the entry to the end of the queue. Each
 * entry records when it was written, so a new primary evicts in the same order as the previous primary.
 */
export class FifoPolicy implements ReplaceablePolicy {
  protected readonly table: EntryTable
  protected readonly noteUse: PolicyParts['noteUse']
  protected readonly list: EntryList
  protected readonly inheritedEntries: InheritedEntries

  constructor({ table, list, inherited, noteUse }: PolicyParts) {
    this.noteUse = noteUse
    this.table = table
    this.list = list
    this.inheritedEntries = inherited
  }

  inserted(e: EntryIndex): void {
    this.list.append(e)
  }

  inherited(entries: readonly EntryIndex[]): void {
    this.inheritedEntries.add(entries)
  }

  touched(_e: EntryIndex): void {}

  removed(e: EntryIndex): void {
    this.inheritedEntries.remove(e, this.list)
  }

  victim(): EntryIndex {
    return this.inheritedEntries.older(this.inheritedEntries.oldest, this.list.first)
  }

  holds(e: EntryIndex): boolean {
    return queueOf(this.table, e) === QueueId.none
  }

  coldest(): EntryIndex {
    return this.list.first
  }

  adopted(e: EntryIndex): void {
    this.list.append(e)
  }

  close(): void {}

  *entries(): Generator<EntryIndex> {
    yield* this.inheritedEntries
    yield* this.list
  }
}
