/** The look-ups of names in one simulated process. As in Node.js, two run at a time, and none can be cancelled. */

import type { SimulatedHost } from './simulated-host.ts'

type NameServer = (name: string) => { readonly ms: number; readonly isFound: boolean }

const THREADS = 2

export class SimulatedResolver {
  readonly #host: SimulatedHost
  readonly #server: NameServer
  readonly #waiting: (() => void)[] = []
  #running = 0

  constructor(host: SimulatedHost, server: NameServer) {
    this.#host = host
    this.#server = server
  }

  lookUp(name: string, done: (isFound: boolean) => void): void {
    if (this.#running === THREADS) {
      this.#waiting.push(() => this.lookUp(name, done))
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
