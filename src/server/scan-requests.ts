/** Lists the keys of a partition in pages. The keys are divided into buckets by the highest bits of their hash. */

import { type Engine, Freshness } from '../engine/engine.ts'
import { ByteWriter } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { Glob } from '../kernel/glob/glob.ts'
import { type BrokenRules, isRuleEnabled } from '../kernel/rule-switch.ts'
import { InvalidationBarrier } from '../replication/primary/invalidation-barrier.ts'
import type { Replicator } from '../replication/replicator.ts'
import { Outcome } from '../replication/state/clients/outcome.ts'
import { May } from '../security/access.ts'
import { Flag, ReadCode } from '../wire/operations.ts'
import { Status, writeResult } from '../wire/results.ts'
import type { OperationContext } from './operation-context.ts'
import { ReplicaAccess, unknownRegion } from './replica-access.ts'

const SCAN_BYTES_MAX = 128 * 1024
/** After this time, a page ends with the current bucket, because a scan blocks all other requests. */
const SCAN_MS_MAX = 5
const BUCKET_COUNT = 64
const BUCKET_SHIFT = 26

export interface ScanRequestsPorts {
  readonly engine: Engine
  readonly replicator: Replicator
  readonly clock: Clock
  readonly nodeId: string
  readonly brokenRules?: BrokenRules | undefined
}

export class ScanRequests {
  readonly #ports: ScanRequestsPorts
  readonly #replicas: ReplicaAccess
  readonly #keys = new ByteWriter(4096)
  /** This is false only in tests that break the rule. */
  readonly #confirmsPages: boolean

  constructor(ports: ScanRequestsPorts) {
    this.#ports = ports
    this.#replicas = new ReplicaAccess(ports.replicator, ports.nodeId)
    this.#confirmsPages = isRuleEnabled(ports.brokenRules, 'scan-page-confirmed')
  }

  /** SCAN: returns whole buckets of one partition, from `op.bucket`, until they hold `op.bytesMax` bytes of keys. */
  execute({ op, body, requestId, results: w, sink, timeoutMs, access }: OperationContext): void {
    const grants = access.keys(op.regionId)
    const { engine, replicator, clock } = this.#ports
    this.#replicas.checkPartition(op)
    if (op.bucket >= BUCKET_COUNT) {
      throw invalidArgument(`bucket ${op.bucket}; a partition has buckets 0 to ${BUCKET_COUNT - 1}`)
    }
    const replica = this.#replicas.replicaForScan(op)
    if (replicator.region(op.regionId) === undefined) throw unknownRegion(op.regionId)
    const bytesMax = Math.min(Math.max(1, op.bytesMax), SCAN_BYTES_MAX)
    const begunMs = clock.monotonicMs()
    const nowMs = replica.clock.nowMs(begunMs)
    const keys = this.#keys
    keys.clear()
    const glob = new Glob(body, op.patternStart, op.patternEnd)
    const worstFreshness = op.flags & Flag.stale ? Freshness.stale : Freshness.fresh
    let count = 0
    let bucket = op.bucket
    for (let isOutOfTime = false; bucket < BUCKET_COUNT && keys.length < bytesMax && !isOutOfTime; bucket++) {
      engine.forEachInBucket(op.partition, bucket, (entry) => {
        if (engine.regionId(entry) !== op.regionId || engine.freshness(entry, nowMs) > worstFreshness) return
        const lengthBeforeKey = keys.length
        keys.varint(engine.keyBytes(entry))
        const start = keys.length
        engine.copyKey(entry, keys)
        const mayRead =
          engine.admits(entry, op.roles) && grants?.allow(May.read, keys.bytes, start, keys.length) !== false
        if (mayRead && glob.matches(keys.bytes, start, keys.length)) count++
        else keys.length = lengthBeforeKey
      })
      isOutOfTime = clock.monotonicMs() - begunMs >= SCAN_MS_MAX
    }
    // A scan that includes stale entries also lists the keys that are being loaded, so that they can be invalidated.
    const loads =
      op.flags & Flag.stale ? replicator.fillLeases.keysBeingLoaded(op.partition, op.regionId) : []
    for (const { hash, key } of loads) {
      const loadBucket = hash >>> BUCKET_SHIFT
      if (loadBucket < op.bucket || loadBucket >= bucket || !glob.matches(key, 0, key.length)) continue
      if (grants?.allow(May.read, key, 0, key.length) === false) continue
      keys.blob(key)
      count++
    }
    // A client that scans in order to delete relies on the page being complete, so the page waits until a quorum has
    // confirmed this primary (R124).
    const needsConfirmation =
      (op.flags & Flag.stale) !== 0 && op.readKind === ReadCode.linearizable && this.#confirmsPages
    const start = w.length
    if (!needsConfirmation) writeResult(w, requestId, Status.ok)
    w.varint(bucket)
    w.varint(count)
    w.raw(keys.bytes, 0, keys.length)
    if (!needsConfirmation) return
    const pageSink = this.#replicas.isCoherent(op)
      ? new InvalidationBarrier(sink, replicator.unacknowledged, replica.partition, undefined)
      : sink
    const outcome = new Outcome(pageSink, requestId, op.opcode, begunMs + timeoutMs)
    outcome.markReadOnlyAt(replica.lastSequence)
    outcome.payload = w.bytes.slice(start, w.length)
    w.length = start
    replicator.reads.admit(replica, outcome)
  }
}
