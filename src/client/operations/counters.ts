/** The counter operations. INCREMENT returns only the new value. COUNT has more options and returns a `Count`. */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import { checkFlag } from '../../kernel/option-checks.ts'
import { CountRestart, Opcode, OWN_RESTART_VERSION } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { Answer, Mutation, type WriteDefaults } from '../calls/mutation.ts'
import type { Link } from '../calls/pending.ts'
import { expectStatus } from '../calls/read-call.ts'
import {
  type CountOptions,
  checkCounterStep,
  type IncrementOptions,
  parseTtlMs,
} from '../options/client-options.ts'

/** The result of `count`. */
export interface Count {
  readonly value: number
  /** The milliseconds until the counter expires, or undefined if it does not expire. */
  readonly ttlRemaining: number | undefined
  /** Whether this call created the counter. */
  readonly created: boolean
}

export class IncrementMutation extends Mutation {
  readonly #step: number
  readonly #initial: number

  /** @throws CacheError INVALID_ARGUMENT */
  constructor(by: number, options: IncrementOptions | undefined, defaults: WriteDefaults) {
    super(Opcode.increment, options, defaults)
    this.#step = checkCounterStep(by)
    this.#initial = checkCounterStep(options?.initial ?? 0)
    this.setTtl(options?.ttl === undefined ? defaults.ttlMs : parseTtlMs(options.ttl))
  }

  override readResult(status: number, r: ByteReader): number {
    expectStatus(status, Status.ok)
    return r.float64()
  }

  protected override writeFields(w: ByteWriter): void {
    w.float64(this.#step)
    w.float64(this.#initial)
  }
}

export class CountMutation extends Mutation {
  readonly #step: number
  readonly #initial: number
  /** A negative step does not take the counter below this value. */
  readonly #floor: number
  readonly #restartsTtl: boolean
  /** Whether the time to live is the client's default, which is meant only for a new counter. */
  readonly #hasDefaultTtl: boolean

  /** @throws CacheError INVALID_ARGUMENT */
  constructor(by: number, options: CountOptions | undefined, defaults: WriteDefaults) {
    super(Opcode.count, options, defaults)
    const { initial = 0, min, when, restartTtl, ttl } = options ?? {}
    this.#step = checkCounterStep(by)
    this.#initial = checkCounterStep(initial)
    this.#floor = min === undefined ? Number.NEGATIVE_INFINITY : checkCounterStep(min)
    checkFlag(restartTtl, 'restartTtl')
    this.#restartsTtl = restartTtl === true
    if (when !== undefined && when !== 'present')
      throw invalidArgument("when must be 'present': count() creates what is absent")
    this.setCondition(when)
    this.setTtl(ttl === undefined ? defaults.ttlMs : parseTtlMs(ttl))
    this.#hasDefaultTtl = ttl === undefined && this.ttlMs >= 0
  }

  override readResult(status: number, r: ByteReader): Answer {
    expectStatus(status, Status.ok, Status.absent)
    if (status === Status.absent) return new Answer(undefined)
    const value = r.float64()
    const ttlRemainingMs = r.float64()
    const count: Count = {
      value,
      ttlRemaining: ttlRemainingMs < 0 ? undefined : Math.max(1, ttlRemainingMs),
      created: r.uint8() === 1,
    }
    return new Answer(count)
  }

  protected override writeFields(w: ByteWriter, _uploadId: number, link: Link): void {
    w.float64(this.#step)
    w.float64(this.#initial)
    w.float64(this.#floor)
    if (!this.#restartsTtl) w.uint8(CountRestart.none)
    else if (this.#hasDefaultTtl && link.protocolVersion >= OWN_RESTART_VERSION) w.uint8(CountRestart.own)
    else w.uint8(CountRestart.given)
  }
}
