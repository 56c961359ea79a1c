/**
 * The durable consensus state of a node: the id of its disk, the last topology record that it knows, and its Paxos
 * promise and accepted value.
 *
 * The node does not wait for a decided record to reach the disk, because a majority of the voters already stores the
 * decision as an accepted value. If that write is still unconfirmed when the node votes on the next epoch, the record
 * is written again together with the vote. A disk therefore never holds a vote without the record of the preceding
 * epoch.
 *
 * From feature level 4 on, a commit that changes only partitions is stored under its own key, as a delta on top of the
 * last full record. After a number of deltas, a full record is written again. The old deltas are removed only once that
 * record is confirmed, because a failed batch may be written in part.
 *
 * LevelDB does not verify its tables when it reads them. So from feature level 11 on, each value ends with a checksum, and
 * a vote begins with CHECKED. A record begins as before, so that earlier releases find its level and advise an upgrade.
 */

import { crc32 } from 'node:zlib'
import { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { type Random, randomHex } from '../kernel/random.ts'
import type { DurableChange, DurableStore } from '../kernel/storage/durable-store.ts'
import { decodeTopology } from '../topology/codec.ts'
import { isSupported } from '../topology/feature-levels/features.ts'
import {
  changedPartitions,
  readPartitionChanges,
  writePartitionChanges,
} from '../topology/partition-changes.ts'
import type { Topology } from '../topology/topology.ts'
import { ACCEPTED_VALUE, BALLOT } from '../wire/peers/control-frames.ts'
import type { AcceptorState } from './acceptor.ts'
import { compareBallots } from './ballot.ts'

const DISK_KEY = 'node/disk'
const RECORD_KEY = 'register/record'
const SLOT_KEY = 'register/slot'
const TRIAL_KEY = 'node/trial'
const CHANGE_PREFIX = 'register/change/'
const FORMAT = 1
/** No format of a vote has this number, or one that differs from it in a single bit. */
const CHECKED = 0xc5
/** The maximum number of topology deltas that are stored before the whole topology is written again. */
const CHANGES_MAX = 64
/** Epochs in keys are zero-padded to this many digits, so that the keys sort in epoch order. */
const EPOCH_DIGITS = 16

export class ConsensusStore {
  readonly diskId: string
  /** The state found when the store was opened. */
  readonly kept: { readonly topology: Topology | undefined; readonly acceptor: AcceptorState | undefined }
  readonly #store: DurableStore
  /** The writes that the store has not confirmed yet, by key. */
  readonly #pending = new Map<string, DurableChange>()
  /** The most recently saved topology, against which the next delta is computed. */
  #last: Topology | undefined
  /** The keys of the deltas that were saved since the whole topology was last written. */
  #changes: string[]
  /** Whether the next write must be synced, because an earlier synced write failed. */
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
      topology:
        record === undefined ? undefined : decodeStored('topology', () => decodeRecord(record, changes)),
      acceptor: slot === undefined ? undefined : decodeStored('vote', () => decodeSlot(unmarked(slot))),
    }
    if (diskId === undefined) {
      diskId = randomHex(random, 32)
      await store.write([{ key: DISK_KEY, value: new TextEncoder().encode(diskId) }], { sync: true })
    }
    const keys = changes.map(([key]) => key)
    return new ConsensusStore(store, diskId, kept, keys)
  }

  /**
   * Saves the acceptor's state, and resolves once the state is on disk.
   * @throws CacheError if the state may not have reached the disk
   */
  async saveSlot(state: AcceptorState): Promise<void> {
    await this.#write([{ key: SLOT_KEY, value: storedSlot(state, this.#last) }], { sync: true })
  }

  /**
   * Saves the next topology record.
   * @param encode returns the encoded record, and is called only if the full record must be written instead of a delta
   * @throws CacheError if the record may not be on disk. The next write then tries again.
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
    this.#pending.set(RECORD_KEY, { key: RECORD_KEY, value: checked(encode(), topology) })
    await this.#write([], options)
    await this.#dropChanges(topology.epoch)
  }

  /**
   * Tests the disk by writing `value` and removing it again.
   * @throws CacheError if the disk refuses the write
   */
  async tryWriting(value: Uint8Array): Promise<void> {
    await this.#store.write([{ key: TRIAL_KEY, value }], { sync: true })
    await this.#store.write([{ key: TRIAL_KEY, value: undefined }], { sync: true })
  }

  /**
   * Schedules the removal of the deltas up to `epoch`, which are obsolete now that the whole topology has been stored.
   * The next write removes them.
   */
  async #dropChanges(epoch: number): Promise<void> {
    // Ignore a failure to list the old deltas. They do no harm, and are removed the next time that the whole topology
    // is written.
    const kept = await this.#store.entries(CHANGE_PREFIX).catch(() => [])
    for (const [key] of kept) if (key <= changeKey(epoch)) this.#pending.set(key, { key, value: undefined })
  }

  /**
   * Encodes the topology as a delta against the previously saved topology. Returns undefined if the whole topology must
   * be written instead.
   */
  #changeTo(topology: Topology): DurableChange | undefined {
    const last = this.#last
    if (last === undefined || !isSupported(topology, 'recordInParts')) return undefined
    if (this.#changes.length >= CHANGES_MAX) return undefined
    const changed = changedPartitions(last, topology, 'node')
    if (changed === undefined) return undefined
    const w = new ByteWriter(64 + 16 * changed.length)
    writePartitionChanges(w, last, topology, changed, 'node')
    return {
      key: changeKey(topology.epoch),
      value: checked(w.toBytes(), topology),
    }
  }

  /** Writes `changes` together with all earlier writes that are still unconfirmed. */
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
 * Rebuilds the topology from a full record and its deltas. If a delta is missing because its write failed, all later
 * deltas are ignored. That is safe, because the node has sent no vote that depends on these deltas.
 * @param changes the deltas in epoch order. Deltas up to the record's epoch are outdated.
 */
function decodeRecord(
  record: Uint8Array,
  changes: readonly (readonly [key: string, value: Uint8Array])[],
): Topology {
  const isChecked = hasChecksum(record)
  let topology = decodeTopology(isChecked ? withoutChecksum(record) : record)
  if (!isChecked && isSupported(topology, 'checksums')) throw damaged()
  for (const [key, stored] of changes) {
    if (key <= changeKey(topology.epoch)) continue
    const value = isChecked ? withoutChecksum(stored) : stored
    const fromEpoch = new ByteReader(value).varint()
    if (fromEpoch > topology.epoch) break
    topology = readPartitionChanges(new ByteReader(value), topology, 'node')
  }
  return topology
}

function checked(bytes: Uint8Array, topology: Topology): Uint8Array {
  return isSupported(topology, 'checksums') ? withChecksum(bytes) : bytes
}

/** A vote with a checksum leaves out the promise of the accepted ballot, because accepting implies that promise. */
function storedSlot(state: AcceptorState, topology: Topology | undefined): Uint8Array {
  if (topology === undefined || !isSupported(topology, 'checksums')) return encodeSlot(state)
  const { promised, accepted } = state
  const isImplied = promised && accepted && compareBallots(promised, accepted.ballot) === 0
  return withChecksum(encodeSlot(isImplied ? { ...state, promised: undefined } : state), CHECKED)
}

function unmarked(stored: Uint8Array): Uint8Array {
  return stored[0] === CHECKED ? withoutChecksum(stored).subarray(1) : stored
}

function withChecksum(bytes: Uint8Array, mark?: number): Uint8Array {
  const w = new ByteWriter(bytes.length + 5)
  if (mark !== undefined) w.uint8(mark)
  w.raw(bytes)
  w.uint32(crc32(w.bytes.subarray(0, w.length)))
  return w.toBytes()
}

function hasChecksum(stored: Uint8Array): boolean {
  const end = stored.length - 4
  return end >= 0 && new ByteReader(stored, end).uint32() === crc32(stored.subarray(0, end))
}

function withoutChecksum(stored: Uint8Array): Uint8Array {
  if (!hasChecksum(stored)) throw damaged()
  return stored.subarray(0, -4)
}

function damaged(): CacheError {
  return new CacheError('PROTOCOL_ERROR', 'it is damaged, as its checksum shows')
}

function decodeStored<T>(what: string, read: () => T): T {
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
  return { slot, promised: promised ?? accepted?.ballot, accepted }
}
