/**
 * The one interpreter of a proxy, which is replaced after a script has broken it. The scripts of one turn of the event loop share a
 * watchdog, because starting its thread takes longer than most scripts do.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { Random } from '../../kernel/random.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { nextTurn } from '../../kernel/sleep.ts'
import { REQUEST_BYTES_MAX } from '../limits.ts'
import { overloaded, Refusal } from '../resp/errors.ts'
import type { Host, Interpreter, LuaValue } from './interpreter.ts'

export const LUA_MISSING =
  'scripts cannot run, because the dependency wasmoon-lua5.1 could not be loaded. Locks and rate limiters fail without it, and django-redis and Laravel go wrong silently. Install ringcache again, keep it out of any bundle, and restart the proxy'

/** After scripts have run for so long, the event loop gets a turn. */
const SLICE_MS = 10

export interface LuaPorts {
  readonly clock: Clock
  readonly random: Random
  readonly scheduler: Scheduler
  loadLua(): Promise<Interpreter>
}

interface Run {
  readonly args: readonly LuaValue[]
  readonly host: Host
  /** Is added to the time limit. Such a run has a watchdog of its own. */
  readonly extraMs: number
  resolve(result: LuaValue): void
  reject(error: unknown): void
}

export class Lua {
  readonly #ports: LuaPorts
  #interpreter: Interpreter | undefined
  readonly #waiting: Run[] = []
  #lastScan: Promise<unknown> = Promise.resolve()
  #queuedScanBytes = 0

  constructor(ports: LuaPorts) {
    this.#ports = ports
  }

  get random(): Random {
    return this.#ports.random
  }

  get clock(): Clock {
    return this.#ports.clock
  }

  get isInstalled(): boolean {
    return this.#interpreter !== undefined
  }

  async load(): Promise<void> {
    this.#interpreter = await this.#ports.loadLua()
  }

  /** @throws Refusal if the package is missing */
  require(): Interpreter {
    if (this.#interpreter === undefined) throw new Refusal(`ERR ${LUA_MISSING}`)
    return this.#interpreter
  }

  /** Calls the sandbox's function in a later turn of the event loop. @throws Refusal beyond a limit */
  run(args: readonly LuaValue[], host: Host, extraMs = 0): Promise<LuaValue> {
    return new Promise((resolve, reject) => {
      if (this.#waiting.push({ args, host, extraMs, resolve, reject }) === 1) void this.#work()
    })
  }

  /**
   * Scripts that call SCAN or KEYS run one at a time, which bounds their memory. The queue has a bound of its own, because a
   * script stays in it when its connection ends.
   * @param bytes of its source, keys and arguments
   */
  queueScan<T>(bytes: number, run: () => Promise<T>): Promise<T> {
    if (this.#queuedScanBytes + bytes > REQUEST_BYTES_MAX)
      return Promise.reject(overloaded('too many scripts that call SCAN or KEYS are waiting'))
    this.#queuedScanBytes += bytes
    const result = this.#lastScan.then(run)
    this.#lastScan = Promise.allSettled([result]).then(() => {
      this.#queuedScanBytes -= bytes
    })
    return result
  }

  async #work(): Promise<void> {
    const { clock, scheduler } = this.#ports
    while (this.#waiting.length > 0) {
      await nextTurn(scheduler)
      const results: LuaValue[] = []
      try {
        if (this.require().isBroken) await this.load()
        const interpreter = this.require()
        const untilMs = clock.monotonicMs() + SLICE_MS
        const sharedMs = this.#waiting[0]?.extraMs ?? 0
        interpreter.guard(SLICE_MS + sharedMs, () => {
          for (const { args, host, extraMs } of this.#waiting) {
            if (extraMs !== sharedMs) break
            results.push(interpreter.run(args, host))
            if (clock.monotonicMs() > untilMs) break
          }
        })
      } catch (error) {
        this.#waiting.splice(results.length, 1)[0]?.reject(error)
      }
      for (const [i, { resolve }] of this.#waiting.splice(0, results.length).entries()) resolve(results[i])
    }
  }
}
