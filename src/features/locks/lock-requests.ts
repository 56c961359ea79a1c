/** Validates LOCK, UNLOCK, EXTEND_LOCK and LOCKS requests, and runs them on the primary replica of the partition. */

import type { Clock } from '../../kernel/clock.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { checkKey } from '../../replication/primary/write-limits.ts'
import type { Replicator } from '../../replication/replicator.ts'
import { Outcome } from '../../replication/state/clients/outcome.ts'
import { May } from '../../security/access.ts'
import type { OperationContext } from '../../server/operation-context.ts'
import { ReplicaAccess } from '../../server/replica-access.ts'
import { LOCK_TTL_MS_MAX } from '../../wire/locks.ts'
import { Opcode } from '../../wire/operations.ts'
import { Status, writeResult } from '../../wire/results.ts'
import type { LockName } from './lock-queue.ts'
import type { Locks } from './locks.ts'

export interface LockRequestsPorts {
  readonly locks: Locks
  readonly replicator: Replicator
  readonly clock: Clock
  readonly options: { readonly nodeId: string; readonly keyBytesMax: number }
}

/** The part of a LOCK's timeout that is not spent waiting, so that a granted lock has time to reach a quorum. */
const REPLICATION_MARGIN_MS = 2000

export class LockRequests {
  readonly #ports: LockRequestsPorts
  readonly #replicas: ReplicaAccess

  constructor(ports: LockRequestsPorts) {
    this.#ports = ports
    this.#replicas = new ReplicaAccess(ports.replicator, ports.options.nodeId)
  }

  /** @throws CacheError when the operation is refused: nothing happened */
  execute(context: OperationContext): void {
    const { op, body, requestId, results: w, sink, timeoutMs, canWait, access } = context
    const { replicator, locks, clock } = this.#ports
    if (op.opcode === Opcode.locks) {
      const replica = this.#replicas.namedPrimary(op)
      const grants = access.keys(op.regionId)
      writeResult(w, requestId, Status.ok)
      const mayRead = (key: Uint8Array): boolean => grants?.allow(May.read, key, 0, key.length) !== false
      locks.list(replica, op.regionId, op.count, w, mayRead)
      return
    }
    checkKey(op, this.#ports.options.keyBytesMax)
    const replica = this.#replicas.primaryOf(this.#replicas.partitionOf(op, body), op)
    // The key is copied, so that the lock does not keep the frame in memory.
    const name: LockName = { regionId: op.regionId, key: body.slice(op.keyStart, op.keyEnd) }
    // A client waits for a lock with a single request, so the node's limit on timeouts does not apply. If the client
    // goes away, the end of its stream ends the wait.
    const requestTimeoutMs = op.opcode === Opcode.lock ? Math.max(op.timeoutMs, timeoutMs) : timeoutMs
    const outcome = new Outcome(sink, requestId, op.opcode, clock.monotonicMs() + requestTimeoutMs)
    const token = { epoch: op.conditionEpoch, sequence: op.conditionSequence }
    if (op.opcode === Opcode.extendLock) {
      locks.extend(replica, name, token, outcome)
      return
    }
    const attempt = { client: op.session, number: op.counter }
    if (op.opcode === Opcode.unlock) {
      const brokeOthersLock = locks.unlock(replica, name, attempt, token, outcome)
      if (brokeOthersLock) access.recordBrokenLock(replicator.region(op.regionId)?.name, name.key)
      return
    }
    const { ttlMs, leaseMs: requestedWaitMs } = op
    if (ttlMs < 1 || ttlMs > LOCK_TTL_MS_MAX)
      throw invalidArgument(
        `a lock is granted for 1 to ${LOCK_TTL_MS_MAX} ms, not ${ttlMs}: extend it while you need it`,
      )
    if (requestedWaitMs > 0 && !canWait)
      throw new CacheError('OVERLOADED', 'too many operations of this client wait: try again later')
    const waitMs = Math.min(
      requestedWaitMs,
      Math.max(requestTimeoutMs / 2, requestTimeoutMs - REPLICATION_MARGIN_MS),
    )
    const { stream: client, client: clientName } = context
    locks.lock(replica, name, { attempt, ttlMs, waitMs, outcome, client, clientName })
  }
}
