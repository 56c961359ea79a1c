/**
 * PENDING and FIND_PENDING: list the pending records of a region for the clients that flush them, and for operators. A
 * pending record is a write-behind that has not reached the database yet.
 *
 * Both operations answer once a quorum holds what they show: a record that is rolled back must not reach the database
 * (R136). Pages follow the hashes of the keys, so a key that is written often neither holds up the others nor waits for
 * them.
 */

import { type Engine, type EntryIndex, HASH_END } from '../engine/engine.ts'
import { ByteWriter } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { type BrokenRules, keeps } from '../kernel/rule-switch.ts'
import { writeCurrent } from '../replication/primary/entry-result.ts'
import { requireStore } from '../replication/primary/write-admission.ts'
import type { Replicator } from '../replication/replicator.ts'
import { Outcome } from '../replication/state/clients/outcome.ts'
import { pendingRegionOf } from '../replication/state/regions/hidden-regions.ts'
import { recordsOf, STATE_TAGS } from '../replication/state/regions/pending-records.ts'
import type { Replica } from '../replication/state/replicas/replica.ts'
import { May } from '../security/access.ts'
import { Opcode, type Operation } from '../wire/operations.ts'
import { RECORD_STATES } from '../wire/pending.ts'
import { readAsked } from '../wire/searches.ts'
import type { OperationContext } from './operation-context.ts'
import { ReplicaAccess, unknownRegion } from './replica-access.ts'

export interface PendingRequestsPorts {
  readonly engine: Engine
  readonly replicator: Replicator
  readonly clock: Clock
  readonly nodeId: string
  readonly brokenRules: BrokenRules | undefined
}

/** A page ends after the record with which it reaches this size. */
const PAGE_BYTES = 64 * 1024
/**
 * If a partition has more pending records than this, a page scans about this many entries of the index instead of
 * collecting all records.
 */
const RECORDS_AT_ONCE = 4096

/** The records that an operation asks for. */
interface Wanted {
  readonly records: readonly EntryIndex[]
  /** Records from this hash on were not looked at. */
  readonly endHash: number
}

export class PendingRequests {
  readonly #ports: PendingRequestsPorts
  readonly #access: ReplicaAccess
  readonly #records = new ByteWriter(4096)
  /** This is false only in tests that break the rule. */
  readonly #waitsForCommit: boolean

  constructor(ports: PendingRequestsPorts) {
    this.#ports = ports
    this.#access = new ReplicaAccess(ports.replicator, ports.nodeId)
    this.#waitsForCommit = keeps(ports.brokenRules, 'flush-committed')
  }

  /** @throws CacheError when the operation is refused */
  execute(context: OperationContext): void {
    const { op, body, requestId, sink, timeoutMs } = context
    const { replicator, clock } = this.#ports
    const { topology } = replicator
    const region = replicator.region(op.regionId)
    if (region === undefined || topology === undefined) throw unknownRegion(op.regionId)
    requireStore(region)
    const outcome = new Outcome(sink, requestId, op.opcode, clock.monotonicMs() + timeoutMs)
    const wanted = this.#wanted(op)
    if (op.opcode === Opcode.findPending) {
      const partitions = readAsked(op, body, topology.partitions.length)
      // Flushing must go on even while too few replicas are in sync for new writes, so `minInSync` is lowered.
      const request = {
        region: { ...region, minInSync: 1 },
        durability: 'quorum',
        partitions,
        outcome,
      } as const
      replicator.keySearches.add(request, (replica) => {
        const { records, endHash } = wanted(replica, undefined)
        return records.length > 0 || endHash < HASH_END ? 'found' : 'none'
      })
      return
    }
    const replica = this.#access.namedPrimary(op)
    outcome.payload = this.#page(context, replica, wanted(replica, op.bucket))
    outcome.shows(replica.lastSequence)
    if (this.#waitsForCommit) replicator.reads.admit(replica, outcome)
    else outcome.complete()
  }

  /**
   * Returns a function that selects the records with the states and the minimum age that the operation names. It stays
   * valid after the operation is reused. Without `fromHash`, its caller only asks whether any record exists.
   */
  #wanted({
    regionId,
    mode,
    leaseMs: ageMs,
  }: Operation): (replica: Replica, fromHash: number | undefined) => Wanted {
    const { engine, replicator } = this.#ports
    const states = RECORD_STATES.filter((_, bit) => mode & (1 << bit))
    const pendingId = pendingRegionOf(regionId)
    const isInState = (e: EntryIndex): boolean =>
      engine.regionId(e) === pendingId && states.some((state) => engine.carries(e, STATE_TAGS[state]))
    return (replica, fromHash) => {
      const { partition } = replica
      const limit = fromHash === undefined && ageMs === 0 ? 1 : undefined
      let all: EntryIndex[] = []
      let endHash = HASH_END
      if (limit === undefined && engine.regionEntries(partition, pendingId) > RECORDS_AT_ONCE) {
        for (endHash = fromHash ?? 0; endHash < HASH_END && all.length < RECORDS_AT_ONCE; )
          endHash = engine.collectFrom(partition, endHash, all)
        all = all.filter(isInState)
      } else all = states.flatMap((state) => recordsOf(engine, partition, regionId, state, limit))
      const beforeMs = ageMs === 0 ? Number.POSITIVE_INFINITY : replicator.timeMs(replica) - ageMs
      return { records: all.filter((record) => engine.createdAtMs(record) <= beforeMs), endHash }
    }
  }

  /**
   * Encodes a page as `lostAt:varint nextHash:varint count:varint (key:blob record)*`. The next hash is 0 after the
   * last page.
   */
  #page({ op, access }: OperationContext, replica: Replica, { records, endHash }: Wanted): Uint8Array {
    const { engine, replicator } = this.#ports
    const grants = access.keys(op.regionId)
    const left = records.filter((record) => engine.hash(record) >= op.bucket)
    left.sort((a, b) => engine.hash(a) - engine.hash(b))
    const listed = this.#records
    listed.clear()
    let [count, lastHash, nextHash] = [0, -1, endHash < HASH_END ? endHash : 0]
    for (const record of left) {
      if (listed.length >= PAGE_BYTES && engine.hash(record) > lastHash) {
        nextHash = engine.hash(record)
        break
      }
      lastHash = engine.hash(record)
      const before = listed.length
      listed.varint(engine.keyBytes(record))
      const keyStart = listed.length
      engine.copyKey(record, listed)
      if (grants?.allow(May.read, listed.bytes, keyStart, listed.length) === false) listed.length = before
      else {
        writeCurrent(engine, record, listed, op.clientVersion)
        count++
      }
    }
    const page = new ByteWriter(listed.length + 32)
    page.varint(replicator.topology?.partitions[replica.partition]?.recoveredAt ?? 0)
    page.varint(nextHash)
    page.varint(count)
    page.raw(listed.bytes, 0, listed.length)
    return page.bytes.subarray(0, page.length)
  }
}
