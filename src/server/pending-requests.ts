/**
 * PENDING and FIND_PENDING: list the pending records of a region for the clients that flush them, and for operators.
 *
 * Both answer once a quorum holds what they show: a record that is rolled back must not reach the database (R136). Pages
 * follow the hashes of the keys, so a key that is written often neither holds up the others nor waits for them.
 */

import type { Engine, EntryIndex } from '../engine/engine.ts'
import { ByteWriter } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { type BrokenRules, keeps } from '../kernel/rule-switch.ts'
import { writeCurrent } from '../replication/primary/entry-result.ts'
import { requireStore } from '../replication/primary/write-admission.ts'
import type { Replicator } from '../replication/replicator.ts'
import { Outcome } from '../replication/state/clients/outcome.ts'
import { recordsOf } from '../replication/state/regions/pending-records.ts'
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

/** A page ends after the record that exceeds this. */
const PAGE_BYTES = 64 * 1024

export class PendingRequests {
  readonly #ports: PendingRequestsPorts
  readonly #access: ReplicaAccess
  readonly #records = new ByteWriter(4096)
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
      // Records must get out while too few replicas are in sync for new ones.
      const request = {
        region: { ...region, minInSync: 1 },
        durability: 'quorum',
        partitions,
        outcome,
      } as const
      replicator.keySearches.add(request, (replica) => (wanted(replica, true).length > 0 ? 'found' : 'none'))
      return
    }
    const replica = this.#access.namedPrimary(op)
    outcome.payload = this.#page(context, replica, wanted(replica, false))
    outcome.shows(replica.lastSequence)
    if (this.#waitsForCommit) replicator.reads.admit(replica, outcome)
    else outcome.complete()
  }

  /** Selects the records that have a state and the age that the operation names. It outlasts the operation. */
  #wanted({
    regionId,
    mode,
    leaseMs: ageMs,
  }: Operation): (replica: Replica, isOneEnough: boolean) => EntryIndex[] {
    const { engine, replicator } = this.#ports
    const states = RECORD_STATES.filter((_, bit) => mode & (1 << bit))
    return (replica, isOneEnough) => {
      const limit = isOneEnough && ageMs === 0 ? 1 : undefined
      const all = states.flatMap((state) => recordsOf(engine, replica.partition, regionId, state, limit))
      if (ageMs === 0) return all
      const beforeMs = replicator.timeMs(replica) - ageMs
      return all.filter((record) => engine.createdAtMs(record) <= beforeMs)
    }
  }

  /** `lostAt:varint nextHash:varint count:varint (key:blob record)*`. The next hash is 0 after the last page. */
  #page({ op, access }: OperationContext, replica: Replica, records: readonly EntryIndex[]): Uint8Array {
    const { engine, replicator } = this.#ports
    const grants = access.keys(op.regionId)
    const left = records.filter((record) => engine.hash(record) >= op.bucket)
    left.sort((a, b) => engine.hash(a) - engine.hash(b))
    const listed = this.#records
    listed.clear()
    let [count, lastHash, nextHash] = [0, -1, 0]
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
