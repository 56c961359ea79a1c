/**
 * The cluster holds each write that the database may not have yet as a pending record. This module lists those records
 * for the flusher and the operator commands. It also settles records, which means telling the cluster what became of
 * their writes. Values are not decoded.
 */

import { type ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { integerBetween } from '../../kernel/random.ts'
import { Codec, Opcode, ReadCode } from '../../wire/operations.ts'
import {
  NOTE_PREFIX,
  REASON_PREFIX,
  RECORD_STATES,
  type RecordState,
  type SettleMode,
} from '../../wire/pending.ts'
import type { CallDescription } from '../calls/described-call.ts'
import { ManyWritesItem } from '../calls/many-writes.ts'
import { encodeTags } from '../calls/mutation.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { RegionHandle } from '../calls/target.ts'
import { RawValue } from '../codecs/raw-value.ts'
import { makeEntry, readEntryHead } from '../operations/entry.ts'
import { writeItems } from '../operations/many-keys.ts'
import { readRawEntry } from '../operations/reads.ts'
import type { CallOptions } from '../options/client-options.ts'
import { search } from '../searches/search.ts'
import { type RegionIncarnation, requireSameIncarnation, SettleMutation } from './store-mutations.ts'

/** A write that the database may not have yet. */
export interface PendingRecord {
  /** The key without the client's prefix. */
  readonly key: string
  /** The version of the record, which changes whenever its state does. */
  readonly version: Version
  /** The version of the write, which stays the same when the state changes. */
  readonly valueVersion: Version
  /** When it was written, by the node's clock. */
  readonly createdAt: number
  readonly isDeletion: boolean
  /** The value, or undefined if it was too large for a listing. `read` then fetches it. */
  readonly value: RawValue | undefined
  /** Why the database refused the write, or undefined unless the record is in the failed state. */
  readonly reason: string | undefined
  /** Describes the columns that the write changes (record-note.ts). It is empty if the record has no note. */
  readonly note: string
  /** Whether the record predates a loss of data in its partition. The database may then have a newer row. */
  readonly isFromBeforeLoss: boolean
}

export type RecordWithValue = Omit<PendingRecord, 'isFromBeforeLoss'> & { readonly value: RawValue }

export interface Selection {
  readonly states: readonly RecordState[]
  /** Selects only records of at least this age. */
  readonly ageMs: number
}

export interface Settlement {
  readonly record: Pick<PendingRecord, 'key' | 'version' | 'valueVersion'>
  readonly mode: SettleMode
  /** `write` settles the record as long as it holds the same write. `state` also requires an unchanged state. */
  readonly of: 'write' | 'state'
  readonly reason?: string
}

interface Page {
  readonly records: readonly PendingRecord[]
  /** The key hash at which the next page starts, or 0 after the last page. */
  readonly nextHash: number
}

const CONCURRENT_PARTITIONS = 32
/** A failure reason is stored in a tag of the record, so it is cut to a length that fits with its prefix. */
const REASON_BYTES_MAX = 240
/** A failure reason with this prefix is temporary, so later flushes retry the record. */
export const TEMPORARY_REASON_PREFIX = 'for now: '

export class PendingRecords {
  readonly #calls: RegionCalls

  constructor(calls: RegionCalls) {
    this.#calls = calls
  }

  /**
   * Identifies the region's current incarnation, which changes if it is recreated.
   * @throws CacheError UNKNOWN_REGION
   */
  get owner(): RegionIncarnation {
    const { topology } = this.#calls.core.router
    return { clusterId: topology.clusterId, regionId: this.#calls.region.record(topology).regionId }
  }

  /**
   * Returns the partitions that have records matching the selection.
   * @param onError gets the error of each node that does not answer. The other nodes are still asked.
   */
  async findPartitions(
    { states, ageMs }: Selection,
    onError: (error: CacheError) => void,
  ): Promise<number[]> {
    const w = new ByteWriter(16)
    w.uint8(stateMaskOf(states))
    w.varint(ageMs)
    const operation = { method: 'flush', opcode: Opcode.findPending, flags: 0, rest: w.toBytes() } as const
    return (await search(this.#calls, operation, undefined, onError)) ?? []
  }

  /**
   * Lists the records in these partitions that have the client's prefix. Each key is visited once, so the listing ends
   * even while writes continue. It starts at a random partition, so that a row on which the store always fails does not
   * always block the same other rows.
   */
  async *list(
    owner: RegionIncarnation,
    partitions: readonly number[],
    selection: Selection,
    onError: (error: CacheError) => void,
  ): AsyncGenerator<readonly PendingRecord[]> {
    const { core, region } = this.#calls
    const cursors = partitions.map((partition) => ({ partition, hash: 0 }))
    cursors.push(...cursors.splice(0, integerBetween(core.random, 0, cursors.length)))
    while (cursors.length > 0) {
      const pages = cursors.splice(0, CONCURRENT_PARTITIONS).map(async ({ partition, hash }) => {
        const { records, nextHash } = await this.#calls.request(
          describePage(region, owner, partition, hash, selection),
        )
        if (nextHash > 0) cursors.push({ partition, hash: nextHash })
        return records
      })
      const results = await Promise.allSettled(pages)
      for (const result of results) if (result.status === 'rejected') onError(toCacheError(result.reason))
      yield results.flatMap((result) => (result.status === 'fulfilled' ? result.value : []))
    }
  }

  /** The present record of a key, with its value. */
  async read(key: string, options?: CallOptions): Promise<RecordWithValue | undefined> {
    const entry = await readRawEntry(this.#calls, key, ReadCode.record, options)
    if (entry === undefined) return undefined
    const { version, valueVersion, createdAt, value, tags } = entry
    return {
      key,
      version,
      valueVersion,
      createdAt,
      value,
      isDeletion: value.codec === Codec.none,
      ...parseRecordTags(tags),
    }
  }

  /** Returns for each record its new version, `false` if it has changed or is gone, or the error. */
  async settle(
    owner: RegionIncarnation,
    settlements: readonly Settlement[],
  ): Promise<(Version | false | CacheError)[]> {
    const items = settlements.map(({ record: { key, version, valueVersion }, mode, of, reason }) => {
      const entry =
        reason === undefined ? undefined : { tags: encodeTags(REASON_PREFIX + truncateReason(reason)) }
      const condition = of === 'write' ? { valueVersion } : { version }
      return new ManyWritesItem(key, new SettleMutation(owner, mode, condition, entry))
    })
    await writeItems(this.#calls, items, undefined)
    // A SettleMutation has no other outcomes.
    return items.map(({ outcome }) => outcome as Version | false | CacheError)
  }
}

/** The operation PENDING, which fetches one page of the records of a partition. */
function describePage(
  region: RegionHandle,
  owner: RegionIncarnation,
  partition: number,
  hash: number,
  { states, ageMs }: Selection,
): CallDescription<Page> {
  return {
    operation: 'flush',
    opcode: Opcode.pending,
    region,
    at: partition,
    write(w, target) {
      requireSameIncarnation(owner, target)
      w.varint(hash)
      w.uint8(stateMaskOf(states))
      w.varint(ageMs)
    },
    read: (r) => readPage(r, region.prefix, owner.clusterId),
  }
}

function readPage(r: ByteReader, prefix: string, clusterId: string): Page {
  const [dataLossEpoch, nextHash] = [r.varint(), r.varint()]
  const records: PendingRecord[] = []
  for (let recordsLeft = r.varint(); recordsLeft > 0; recordsLeft--) {
    const key = r.text()
    const isInline = r.uint8() === 1
    const head = readEntryHead(r, clusterId)
    const codec = r.uint8()
    const start = isInline ? r.skip(r.varint()) : r.at
    // The records of other prefixes belong to the stores of other clients.
    if (!key.startsWith(prefix)) continue
    const { version, valueVersion, createdAt, tags } = makeEntry(head, undefined, 0)
    records.push({
      key: key.slice(prefix.length),
      version,
      valueVersion,
      createdAt,
      isDeletion: codec === Codec.none,
      value: isInline ? new RawValue(codec, Buffer.from(r.bytes.subarray(start, r.at))) : undefined,
      ...parseRecordTags(tags),
      isFromBeforeLoss: version.partitionEpoch < dataLossEpoch,
    })
  }
  return { records, nextHash }
}

function truncateReason(reason: string): string {
  const bytes = new Uint8Array(REASON_BYTES_MAX)
  return Buffer.from(bytes.subarray(0, new TextEncoder().encodeInto(reason, bytes).written)).toString()
}

function stateMaskOf(states: readonly RecordState[]): number {
  return states.reduce((mask, state) => mask | (1 << RECORD_STATES.indexOf(state)), 0)
}

/** Reads the failure reason and the note from a record's tags. The first tag is the record's state. */
function parseRecordTags([state, ...otherTags]: readonly string[]): Pick<PendingRecord, 'reason' | 'note'> {
  const tagValue = (prefix: string): string =>
    otherTags.find((tag) => tag.startsWith(prefix))?.slice(prefix.length) ?? ''
  return { reason: state === 'failed' ? tagValue(REASON_PREFIX) : undefined, note: tagValue(NOTE_PREFIX) }
}
