/**
 * PENDING and FIND_PENDING: list the pending records of a region for the clients that flush them, and for operators. A
 * pending record is a write-behind that has not reached the database yet.
 *
 * Both operations answer only after a quorum holds the listed records, because a record that is rolled back must not
 * reach the database (R136). Records are listed in the order of their key hashes, so a key keeps its position however
 * often it is written.
 */

import { type Engine, type EntryIndex, HASH_END } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import { writeCurrentEntry } from '../../replication/primary/entry-result.ts'
import { requireStore } from '../../replication/primary/write-admission.ts'
import type { Replicator } from '../../replication/replicator.ts'
import { Outcome } from '../../replication/state/clients/outcome.ts'
import { pendingRegionOf } from '../../replication/state/regions/hidden-regions.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { May } from '../../security/access.ts'
import type { OperationContext } from '../../server/operation-context.ts'
import { ReplicaAccess, unknownRegion } from '../../server/replica-access.ts'
import { Opcode, type Operation } from '../../wire/operations.ts'
import { RECORD_STATES } from '../../wire/pending.ts'
import { readAsked } from '../../wire/searches.ts'
import type { Searches } from '../tags/searches.ts'
import { pendingRecordsOf, STATE_TAGS } from './pending-records.ts'

export interface PendingRequestsPorts {
  readonly keySearches: Searches
  readonly engine: Engine
  readonly replicator: Replicator
  readonly clock: Clock
  readonly nodeId: string
  readonly brokenRules: BrokenRules | undefined
}

/** A page ends after the record with which it reaches this size. */
const PAGE_BYTES = 64 * 1024
/**
 * Limits the work for one page of a listing of pending records (writes that have not reached the database yet). If a
 * partition has more pending records than this limit, the request scans about this many entries of the partition's hash
 * index instead of collecting all pending records.
 */
const RECORDS_PER_SCAN = 4096

/** The records that an operation asks for. */
interface RecordSelection {
  readonly records: readonly EntryIndex[]
  /** Records from this hash on were not looked at. */
  readonly endHash: number
}

export class PendingRequests {
  readonly #ports: PendingRequestsPorts
  readonly #replicas: ReplicaAccess
  readonly #recordWriter = new ByteWriter(4096)
  /** This is false only in tests that break the rule. */
  readonly #waitsForCommit: boolean

  constructor(ports: PendingRequestsPorts) {
    this.#ports = ports
    this.#replicas = new ReplicaAccess(ports.replicator, ports.nodeId)
    this.#waitsForCommit = isRuleEnabled(ports.brokenRules, 'flush-committed')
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
    const selectRecords = this.#recordSelector(op)
    if (op.opcode === Opcode.findPending) {
      const partitions = readAsked(op, body, topology.partitions.length)
      const request = { region, durability: 'quorum', partitions, outcome } as const
      this.#ports.keySearches.add(request, (replica) => {
        const { records, endHash } = selectRecords(replica, undefined)
        return records.length > 0 || endHash < HASH_END ? 'found' : 'none'
      })
      return
    }
    const replica = this.#replicas.namedPrimary(op)
    outcome.payload = this.#encodePage(context, replica, selectRecords(replica, op.bucket))
    outcome.markReadOnlyAt(replica.lastSequence)
    if (this.#waitsForCommit) replicator.reads.admit(replica, outcome)
    else outcome.complete()
  }

  /**
   * Returns a function that selects the records with the requested states and minimum age. The function holds no
   * reference to the `Operation`, which is reused. If `fromHash` is undefined, the selection only has to show whether
   * any record exists.
   */
  #recordSelector({
    regionId,
    mode,
    leaseMs: minAgeMs,
  }: Operation): (replica: Replica, fromHash: number | undefined) => RecordSelection {
    const { engine, replicator } = this.#ports
    const states = RECORD_STATES.filter((_, bit) => mode & (1 << bit))
    const pendingRegionId = pendingRegionOf(regionId)
    const isInState = (e: EntryIndex): boolean =>
      engine.regionId(e) === pendingRegionId && states.some((state) => engine.carries(e, STATE_TAGS[state]))
    return (replica, fromHash) => {
      const { partition } = replica
      const limit = fromHash === undefined && minAgeMs === 0 ? 1 : undefined
      let candidates: EntryIndex[] = []
      let endHash = HASH_END
      if (limit === undefined && engine.regionEntries(partition, pendingRegionId) > RECORDS_PER_SCAN) {
        for (endHash = fromHash ?? 0; endHash < HASH_END && candidates.length < RECORDS_PER_SCAN;)
          endHash = engine.collectFrom(partition, endHash, candidates)
        candidates = candidates.filter(isInState)
      } else
        candidates = states.flatMap((state) => pendingRecordsOf(engine, partition, regionId, state, limit))
      const beforeMs = minAgeMs === 0 ? Number.POSITIVE_INFINITY : replicator.timeMs(replica) - minAgeMs
      return { records: candidates.filter((record) => engine.createdAtMs(record) <= beforeMs), endHash }
    }
  }

  /**
   * Encodes a page as `lostAt:varint nextHash:varint count:varint (key:blob record)*`. `lostAt` is the epoch in which
   * the partition last recovered from a data loss, or 0. `nextHash` is 0 on the last page.
   */
  #encodePage(
    { op, access }: OperationContext,
    replica: Replica,
    { records, endHash }: RecordSelection,
  ): Uint8Array {
    const { engine, replicator } = this.#ports
    const grants = access.keys(op.regionId)
    const remainingRecords = records.filter((record) => engine.hash(record) >= op.bucket)
    remainingRecords.sort((a, b) => engine.hash(a) - engine.hash(b))
    const encodedRecords = this.#recordWriter
    encodedRecords.clear()
    let [count, lastHash, nextHash] = [0, -1, endHash < HASH_END ? endHash : 0]
    for (const record of remainingRecords) {
      if (encodedRecords.length >= PAGE_BYTES && engine.hash(record) > lastHash) {
        nextHash = engine.hash(record)
        break
      }
      lastHash = engine.hash(record)
      const recordStart = encodedRecords.length
      encodedRecords.varint(engine.keyBytes(record))
      const keyStart = encodedRecords.length
      engine.copyKey(record, encodedRecords)
      if (grants?.allow(May.read, encodedRecords.bytes, keyStart, encodedRecords.length) === false)
        encodedRecords.length = recordStart
      else {
        writeCurrentEntry(engine, record, encodedRecords)
        count++
      }
    }
    const page = new ByteWriter(encodedRecords.length + 32)
    page.varint(replicator.topology?.partitions[replica.partition]?.recoveredAt ?? 0)
    page.varint(nextHash)
    page.varint(count)
    page.raw(encodedRecords.bytes, 0, encodedRecords.length)
    return page.bytes.subarray(0, page.length)
  }
}
