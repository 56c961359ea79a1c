/**
 * Orders the clients that compete for a key with `update`. A client whose conditional write has failed asks for a turn.
 * While it has the turn, the updates of other clients fail their condition. Plain reads and writes ignore turns.
 *
 * Invariants:
 * - A key has at most one holder, and the waiting clients get their turns in the order of their requests.
 * - A turn ends with the holder's write, or after the time that it asked for, which is at most TURN_MS_MAX.
 * - A request leaves its line, or loses its turn, as soon as it is cancelled or its stream ends.
 * - A request whose wait is over gets no turn while it is in a line. Its client has too little time left to use one.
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
  readonly line: Line
  /** The client's stream (`OperationContext.stream`). */
  readonly stream: object
  /** Its `number` is the token of the turn, or 0 until the request has one. */
  readonly answer: Outcome
  readonly turnMs: number
}

interface Line {
  readonly id: number
  /** Undefined only while the turn is being passed on. */
  holder: Request | undefined
  timer: Timer | undefined
  readonly waiting: Set<Request>
}

export class Turns {
  readonly #ports: TurnsPorts
  readonly #lines = new Map<number, Line>()
  /** The requests that wait for a turn or hold one, by stream and request id. */
  readonly #requests = new Map<object, Map<number, Request>>()
  #requestCount = 0
  #lastToken = 0

  constructor(ports: TurnsPorts) {
    this.#ports = ports
  }

  /** TURN: answers with a token once it is the client's turn. A request with a token gives that turn up. */
  execute({ op, body, requestId, sink, stream, canWait }: OperationContext): void {
    const id = this.#idOf(this.#ports.primaryOf(op, body), op, body)
    const answer = new Outcome(sink, requestId, op.opcode, this.#ports.clock.monotonicMs() + op.windowMs)
    answer.applied = false
    answer.status = Status.ok
    if (op.token > 0 || !canWait || this.#requestCount >= CLIENTS_MAX) {
      const holder = this.#lines.get(id)?.holder
      if (holder?.answer.number === op.token) this.#end([holder])
      answer.complete()
      return
    }
    const line = this.#lines.get(id) ?? { id, holder: undefined, timer: undefined, waiting: new Set() }
    const request = { line, stream, answer, turnMs: Math.min(op.leaseMs, TURN_MS_MAX) }
    this.#lines.set(id, line)
    this.#requests.set(stream, (this.#requests.get(stream) ?? new Map()).set(requestId, request))
    this.#requestCount++
    if (line.holder === undefined) {
      this.#grant(request)
      answer.complete()
    } else {
      line.waiting.add(request)
      answer.wait()
    }
  }

  /** Returns whether the write of an update may be tried now. That ends the writer's turn. */
  admits(replica: Replica, op: Operation, body: Uint8Array): boolean {
    if (this.#lines.size === 0) return true
    const holder = this.#lines.get(this.#idOf(replica, op, body))?.holder
    if (holder === undefined) return true
    if (holder.answer.number !== op.turn) return false
    // The answer to the next client must not be written in the middle of this write.
    this.#ports.scheduler.endOfTurn(() => {
      if (this.#lines.get(holder.line.id)?.holder === holder) this.#end([holder])
    })
    return true
  }

  /** Ends a request that its client has cancelled. The cancellation may have crossed the answer with the turn. */
  cancel(stream: object, requestId: number): void {
    const request = this.#requests.get(stream)?.get(requestId)
    if (request !== undefined) this.#end([request])
  }

  onClientDisconnected(stream: object): void {
    this.#end([...(this.#requests.get(stream)?.values() ?? [])])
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
    this.#requests.clear()
    this.#requestCount = 0
  }

  /** Takes requests out of their lines, and passes on the turns that they held. */
  #end(requests: readonly Request[]): void {
    for (const request of requests) this.#remove(request)
    const answered = requests.flatMap(({ line }) => (line.holder === undefined ? this.#passOn(line) : []))
    // An answer may run its client's next request, so the lines are up to date before any is sent.
    for (const { answer } of [...requests, ...answered]) answer.complete()
  }

  /** Gives the turn to the first request whose wait is not over. @returns that request, and the skipped ones */
  #passOn(line: Line): Request[] {
    const nowMs = this.#ports.clock.monotonicMs()
    const answered: Request[] = []
    for (const request of line.waiting) {
      answered.push(request)
      if (request.answer.deadlineMs >= nowMs) {
        this.#grant(request)
        return answered
      }
      this.#remove(request)
    }
    this.#lines.delete(line.id)
    return answered
  }

  #grant(request: Request): void {
    const { line, answer, turnMs } = request
    line.waiting.delete(request)
    line.holder = request
    line.timer = this.#ports.scheduler.after(turnMs, () => this.#end([request]))
    answer.number = ++this.#lastToken
  }

  #remove(request: Request): void {
    const { line, stream, answer } = request
    const ofStream = this.#requests.get(stream)
    ofStream?.delete(answer.requestId)
    if (ofStream?.size === 0) this.#requests.delete(stream)
    this.#requestCount--
    line.waiting.delete(request)
    if (line.holder !== request) return
    line.timer?.cancel()
    line.holder = undefined
  }

  #idOf({ partition }: Replica, op: Operation, body: Uint8Array): number {
    return partition * 2 ** 32 + (this.#ports.engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd) >>> 0)
  }
}
