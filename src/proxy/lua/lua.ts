/** The one interpreter of a proxy. It is replaced after a script has broken it, and scripts take turns with other work. */

import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { nextTurn } from '../../kernel/sleep.ts'
import { Refusal } from '../resp/errors.ts'
import type { Interpreter } from './interpreter.ts'

export const LUA_MISSING =
  'scripts cannot run, because the package wasmoon-lua5.1 is missing. Locks and rate limiters fail without it, and django-redis and Laravel go wrong silently. Run `npm install wasmoon-lua5.1`, and restart the proxy'

/** After scripts have run for so long, the event loop gets a turn. */
const SLICE_MS = 10

export interface LuaPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  loadLua(): Promise<Interpreter>
}

export class Lua {
  readonly #ports: LuaPorts
  #interpreter: Interpreter | undefined
  #pause: Promise<void> | undefined
  #spentMs = 0

  constructor(ports: LuaPorts) {
    this.#ports = ports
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

  async use<T>(task: (interpreter: Interpreter) => T): Promise<T> {
    const { clock, scheduler } = this.#ports
    while (this.require().isBroken || this.#spentMs > SLICE_MS) {
      this.#pause ??= (this.require().isBroken ? this.load() : nextTurn(scheduler)).finally(() => {
        this.#pause = undefined
        this.#spentMs = 0
      })
      await this.#pause
    }
    const startMs = clock.monotonicMs()
    try {
      return task(this.require())
    } finally {
      this.#spentMs += clock.monotonicMs() - startMs
    }
  }
}
