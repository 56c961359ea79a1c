/**
 * The durable consensus state of a node: the id of its disk, the last topology it knows, and its promise and accepted
 * value as a voter.
 *
 * A decided record is safe on a majority of the voters, as an accepted value, so it is written without waiting. The
 * next state of the acceptor (for the slot after the record) is written together with the record if that is not
 * confirmed yet. So no disk holds a later slot without the record before it.
 *
 * From feature level 4 on, commits that change only partitions are kept as changes of the whole record before them, one
 * key each. After some of them the whole record is written again. Its changes are removed only once it is confirmed,
 * because a batch that fails may be written in part.
 */

import { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import type { DurableChange, DurableStore } from '../kernel/durable-store.ts'
import { CacheError } from '../kernel/errors.ts'
import { type Random, randomHex } from '../kernel/random.ts'
import { decodeTopology } from '../topology/codec.ts'
import { isSupported } from '../topology/feature-levels/features.ts'
import {
  changedPartitions,
  readPartitionChanges,
  writePartitionChanges,
} from '../topology/partition-changes.ts'
import type { Topology } from '../topology/topology.ts'
import { ACCEPTED_VALUE, BALLOT } from '../wire/control-frames.ts'
import type { AcceptorState } from './acceptor.ts'

const DISK_KEY = 'node/disk'
const RECORD_KEY = 'register/record'
const SLOT_KEY = 'register/slot'
const TRIAL_KEY = 'node/trial'
const CHANGE_PREFIX = 'register/change/'
const FORMAT = 1
/** Changes that follow a whole record. */
const CHANGES_MAX = 64
/** Keys are in the order of the epochs. */
const EPOCH_DIGITS = 16

export class ConsensusStore {
  readonly diskId: string
  /** The state found when the store was opened. */
  readonly kept: { readonly topology: Topology | undefined; readonly acceptor: AcceptorState | undefined }
  readonly #store: DurableStore
  /** Written or being written, but not confirmed, by key. */
  readonly #pending = new Map<string, DurableChange>()
  /** The record that the written ones lead to. */
  #last: Topology | undefined
  /** Keys of the changes since the last whole record. */
  #changes: string[]
  /** A write that had to be synced has failed, so the one that makes up for it is synced. */
  #owesSync = false

  private constructor(
    store: DurableStore,
    diskId: string,
    kept: ConsensusStore['kept'],
    changes: readonly string[],
  ) {
    this.#store = store
    this.diskId = diskId
    this.kept = kept
    this.#last = kept.topology
    this.#changes = [...changes]
  }

  /** @throws CacheError CONFIGURATION if the stored state cannot be read, INTERNAL if the disk fails. */
  static async open(store: DurableStore, random: Random): Promise<ConsensusStore> {
    const [disk, record, slot, changes] = await Promise.all([
      store.get(DISK_KEY),
      store.get(RECORD_KEY),
      store.get(SLOT_KEY),
      store.entries(CHANGE_PREFIX),
    ])
    let diskId = disk === undefined ? undefined : new TextDecoder().decode(disk)
    const kept = {
      topology: record === undefined ? undefined : readable('topology', () => decodeRecord(record, changes)),
      acceptor: slot === undefined ? undefined : readable('vote', () => decodeSlot(slot)),
    }
    if (diskId === undefined) {
      diskId = randomHex(random, 32)
      await store.write([{ key: DISK_KEY, value: new TextEncoder().encode(diskId) }], { sync: true })
    }
    const keys = changes.map(([key]) => key)
    return new ConsensusStore(store, diskId, kept, keys)
  }

  /**
   * Resolves once the state is on the disk.
   * @throws CacheError if it may not be.
   */
  async saveSlot(state: AcceptorState): Promise<void> {
    await this.#write([{ key: SLOT_KEY, value: encodeSlot(state) }], { sync: true })
  }

  /**
   * Keeps the next record.
   * @param encode encodes it, if it has to be written whole
   * @throws CacheError if the record may not be on the disk; the next write tries again.
   */
  async saveRecord(
    topology: Topology,
    encode: () => Uint8Array,
    options: { readonly sync: boolean },
  ): Promise<void> {
    const change = this.#changeTo(topology)
    this.#last = topology
    if (change !== undefined) {
      this.#changes.push(change.key)
      this.#pending.set(change.key, change)
      await this.#write([], options)
      return
    }
    for (const key of this.#changes.splice(0)) this.#pending.delete(key)
    this.#pending.set(RECORD_KEY, { key: RECORD_KEY, value: encode() })
    await this.#write([], options)
    await this.#dropChanges(topology.epoch)
  }

  /** Writes the bytes and removes them again. @throws CacheError if the disk does not take them. */
  async tryWriting(value: Uint8Array): Promise<void> {
    await this.#store.write([{ key: TRIAL_KEY, value }], { sync: true })
    await this.#store.write([{ key: TRIAL_KEY, value: undefined }], { sync: true })
  }

  /** Has the next write remove the changes that the whole record of this epoch includes. */
  async #dropChanges(epoch: number): Promise<void> {
    // They do no harm: if they can't be listed now, those after the next whole record are.
    const kept = await this.#store.entries(CHANGE_PREFIX).catch(() => [])
    for (const [key] of kept) if (key <= changeKey(epoch)) this.#pending.set(key, { key, value: undefined })
  }

  /** The record as a change of the one before it. Undefined: it has to be written whole. */
  #changeTo(topology: Topology): DurableChange | undefined {
    const last = this.#last
    if (last === undefined || !isSupported(topology, 'recordInParts')) return undefined
    if (this.#changes.length >= CHANGES_MAX) return undefined
    const changed = changedPartitions(last, topology, 'node')
    if (changed === undefined) return undefined
    const w = new ByteWriter(64 + 16 * changed.length)
    writePartitionChanges(w, last, topology, changed, 'node')
    return { key: changeKey(topology.epoch), value: w.toBytes() }
  }

  /** Writes the changes and all that is not confirmed yet. */
  async #write(changes: readonly DurableChange[], options: { readonly sync: boolean }): Promise<void> {
    const pending = [...this.#pending.values()]
    const sync = options.sync || this.#owesSync
    this.#owesSync = false
    try {
      await this.#store.write([...changes, ...pending], { sync })
    } catch (error) {
      this.#owesSync ||= sync && pending.length > 0
      throw error
    }
    for (const change of pending)
      if (this.#pending.get(change.key) === change) this.#pending.delete(change.key)
  }
}

function changeKey(epoch: number): string {
  return CHANGE_PREFIX + String(epoch).padStart(EPOCH_DIGITS, '0')
}

/**
 * @param changes in the order of their epochs. Those up to the record's epoch are outdated. If one is missing, its write
 * failed, and no vote was sent that relies on it or on a later one.
 */
function decodeRecord(
  record: Uint8Array,
  changes: readonly (readonly [key: string, value: Uint8Array])[],
): Topology {
  let topology = decodeTopology(record)
  for (const [, value] of changes) {
    const fromEpoch = new ByteReader(value).varint()
    if (fromEpoch > topology.epoch) break
    topology = readPartitionChanges(new ByteReader(value), topology, 'node')
  }
  return topology
}

function readable<T>(what: string, read: () => T): T {
  try {
    return read()
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause)
    throw new CacheError(
      'CONFIGURATION',
      `the ${what} stored in the data directory can't be read (${reason}): move the directory away, and the node joins its cluster as a new one`,
      { cause },
    )
  }
}

function encodeSlot(state: AcceptorState): Uint8Array {
  const w = new ByteWriter(256 + (state.accepted?.value.length ?? 0))
  w.uint8(FORMAT)
  w.varint(state.slot)
  w.uint8((state.promised === undefined ? 0 : 1) + (state.accepted === undefined ? 0 : 2))
  if (state.promised !== undefined) BALLOT.write(w, state.promised)
  if (state.accepted !== undefined) ACCEPTED_VALUE.write(w, state.accepted)
  return w.toBytes()
}

function decodeSlot(bytes: Uint8Array): AcceptorState {
  const r = new ByteReader(bytes)
  if (r.uint8() !== FORMAT) throw new CacheError('PROTOCOL_ERROR', 'written by another release')
  const slot = r.varint()
  const parts = r.uint8()
  const promised = (parts & 1) === 0 ? undefined : BALLOT.read(r)
  const accepted = (parts & 2) === 0 ? undefined : ACCEPTED_VALUE.read(r)
  if (r.remaining !== 0) throw new CacheError('PROTOCOL_ERROR', 'trailing bytes')
  return { slot, promised, accepted }
}
