/**
 * Orders the clients that compete for a key with `update`. A client whose conditional write has failed asks for a turn.
 * While it has the turn, the updates of other clients fail their condition. Plain reads and writes ignore turns.
 *
 * Invariants:
 * - A key has at most one holder, and the waiting clients get their turns in the order of their requests.
 * - A turn ends with the holder's write, or after the time that it asked for, which is at most TURN_MS_MAX.
 * - Safety never depends on a turn, so turns are not replicated. Keys with equal hashes share their turns.
 */

import type { Engine } from '../../engine/engine.ts'
import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import { Outcome } from '../../replication/state/clients/outcome.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { OperationContext } from '../../server/operation-context.ts'
import type { Operation } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'

const TURN_MS_MAX = 1000
/** Further clients are answered without a turn, and try their luck. */
const CLIENTS_MAX = 65_536

export interface TurnsPorts {
  readonly engine: Engine
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** The replica that the operation names. @throws CacheError when this node does not serve it */
  primaryOf(op: Operation, body: Uint8Array): Replica
}

interface Request {
  readonly answer: Outcome
  readonly turnMs: number
}

interface Line {
  /** Identifies the present turn. */
  token: number
  timer: Timer | undefined
  readonly waiting: Request[]
}

export class Turns {
  readonly #ports: TurnsPorts
  readonly #lines = new Map<number, Line>()
  #waitingCount = 0
  #lastToken = 0

  constructor(ports: TurnsPorts) {
    this.#ports = ports
  }

  /** TURN: answers with a token once it is the client's turn. A request with a token gives that turn up. */
  execute({ op, body, requestId, sink, canWait }: OperationContext): void {
    const id = this.#idOf(this.#ports.primaryOf(op, body), op, body)
    const answer = new Outcome(sink, requestId, op.opcode, this.#ports.clock.monotonicMs() + op.windowMs)
    answer.applied = false
    answer.status = Status.ok
    if (op.token > 0 || !canWait || this.#lines.size + this.#waitingCount >= CLIENTS_MAX) {
      if (this.#lines.get(id)?.token === op.token) this.#passOn(id)
      answer.complete()
      return
    }
    const line = this.#lines.get(id) ?? { token: 0, timer: undefined, waiting: [] }
    this.#lines.set(id, line)
    line.waiting.push({ answer, turnMs: Math.min(op.leaseMs, TURN_MS_MAX) })
    this.#waitingCount++
    if (line.token === 0) this.#passOn(id)
    else answer.wait()
  }

  /** Returns whether the write of an update may be tried now. That ends the writer's turn. */
  admits(replica: Replica, op: Operation, body: Uint8Array): boolean {
    if (this.#lines.size === 0) return true
    const id = this.#idOf(replica, op, body)
    const line = this.#lines.get(id)
    if (line === undefined) return true
    if (line.token !== op.turn) return false
    // The answer to the next client must not be written in the middle of this write.
    const { token } = line
    this.#ports.scheduler.endOfTurn(() => {
      if (this.#lines.get(id)?.token === token) this.#passOn(id)
    })
    return true
  }

  /** Answers all waiting requests without a turn. */
  endWaits(): void {
    const lines = [...this.#lines.values()]
    this.close()
    for (const { waiting } of lines) for (const { answer } of waiting) answer.complete()
  }

  close(): void {
    for (const { timer } of this.#lines.values()) timer?.cancel()
    this.#lines.clear()
    this.#waitingCount = 0
  }

  #passOn(id: number): void {
    const line = this.#lines.get(id)
    if (line === undefined) return
    line.timer?.cancel()
    const nowMs = this.#ports.clock.monotonicMs()
    const late: Request[] = []
    while ((line.waiting[0]?.answer.deadlineMs ?? nowMs) < nowMs) late.push(...line.waiting.splice(0, 1))
    const next = line.waiting.shift()
    this.#waitingCount -= late.length + (next === undefined ? 0 : 1)
    if (next === undefined) this.#lines.delete(id)
    else {
      line.token = ++this.#lastToken
      line.timer = this.#ports.scheduler.after(next.turnMs, () => this.#passOn(id))
      next.answer.number = line.token
    }
    // An answer may run its client's next request, so the line is up to date before any is sent.
    for (const { answer } of late) answer.complete()
    next?.answer.complete()
  }

  #idOf({ partition }: Replica, op: Operation, body: Uint8Array): number {
    return partition * 2 ** 32 + (this.#ports.engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd) >>> 0)
  }
}
