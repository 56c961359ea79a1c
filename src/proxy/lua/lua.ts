/**
 * Manages the proxy's single Lua interpreter, and replaces it after a script has left it unusable.
 *
 * A watchdog thread enforces the time limit of scripts. Starting that thread takes longer than most scripts run, so all
 * scripts of one event-loop turn share one watchdog.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { Random } from '../../kernel/random.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { nextTurn } from '../../kernel/timing/sleep.ts'
import { REQUEST_BYTES_MAX } from '../limits.ts'
import { overloaded, Refusal } from '../resp/errors.ts'
import type { Host, Interpreter, LuaValue } from './interpreter.ts'

export const LUA_MISSING =
  'scripts cannot run, because the dependency wasmoon-lua5.1 could not be loaded. Locks and rate limiters fail without it, and django-redis and Laravel go wrong silently. Install ringcache again, keep it out of any bundle, and restart the proxy'

/** How long scripts run back to back before the proxy yields to the event loop. */
const SLICE_MS = 10
/** A smaller interpreter is left to the garbage collector. */
const DISCARDED_BYTES_MIN = 32 * 1024 * 1024

export interface LuaPorts {
  readonly clock: Clock
  readonly random: Random
  readonly scheduler: Scheduler
  loadLua(): Promise<Interpreter>
  /** Frees the memory of an interpreter that has been replaced. */
  discardPages?(memory: Uint8Array): void
}

interface Run {
  readonly args: readonly LuaValue[]
  readonly host: Host
  /**
   * Extra time to add to the script's time limit. A script with extra time does not share its watchdog timer with other
   * scripts.
   */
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
    const abandoned = this.#interpreter?.memory()
    this.#interpreter = await this.#ports.loadLua()
    if (abandoned !== undefined && abandoned.length >= DISCARDED_BYTES_MIN)
      this.#ports.discardPages?.(abandoned)
  }

  /** Returns the interpreter. @throws Refusal if the Lua package is missing */
  require(): Interpreter {
    if (this.#interpreter === undefined) throw new Refusal(`ERR ${LUA_MISSING}`)
    return this.#interpreter
  }

  /** Runs a script in the sandbox, in a later event-loop turn. @throws Refusal if the script exceeds a limit */
  run(args: readonly LuaValue[], host: Host, extraMs = 0): Promise<LuaValue> {
    return new Promise((resolve, reject) => {
      if (this.#waiting.push({ args, host, extraMs, resolve, reject }) === 1) void this.#work()
    })
  }

  /**
   * Queues a script that calls SCAN or KEYS. Such scripts run one at a time, which bounds their memory. The queue has
   * its own size limit, because a script stays queued even after its connection has closed.
   * @param bytes the total size of the script's source, keys and arguments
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
