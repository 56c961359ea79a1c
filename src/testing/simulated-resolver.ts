/** The look-ups of names in one simulated process. As in Node.js, two run at a time, and none can be cancelled. */

import { type LookupRequest, NameLookups } from '../kernel/name-lookups.ts'
import type { SimulatedHost } from './simulated-host.ts'

type NameServer = (name: string) => { readonly ms: number; readonly isFound: boolean }

const THREADS = 2

export class SimulatedResolver {
  readonly #host: SimulatedHost
  readonly #server: NameServer
  readonly #waiting: (() => void)[] = []
  readonly #lookups: NameLookups<boolean>
  #running = 0

  constructor(host: SimulatedHost, server: NameServer) {
    this.#host = host
    this.#server = server
    this.#lookups = new NameLookups(host)
  }

  /** Passes the request through the queue of a real process. The result says whether the name was found. */
  lookUp(request: Omit<LookupRequest<boolean>, 'ask'>): void {
    this.#lookups.lookUp({
      ...request,
      ask: (answered) => this.#ask(request.name, (isFound) => answered(isFound, isFound)),
    })
  }

  #ask(name: string, done: (isFound: boolean) => void): void {
    if (this.#running === THREADS) {
      this.#waiting.push(() => this.#ask(name, done))
      return
    }
    const { ms, isFound } = this.#server(name)
    this.#running++
    this.#host.after(ms, () => {
      this.#running--
      this.#waiting.shift()?.()
      done(isFound)
    })
  }
}
