/**
 * Keeps slow look-ups of host names from blocking all others in the process.
 *
 * Node.js runs two look-ups at a time, and cannot cancel one. Outside the cluster's network, a look-up of an advertised
 * name may take seconds to fail, so repeated attempts to connect would build up an endless queue. Therefore:
 *
 * - Attempts to one name share a look-up. A second one begins if the first is overdue, since its query may be lost.
 * - *Doubtful* names are looked up one at a time, which leaves a thread to the application. An advertised name is
 *   doubtful unless its last look-up has succeeded. Before its first one, the last look-up in its domain counts.
 */

import type { Clock } from './clock.ts'

export interface LookupRequest<Result> {
  readonly name: string
  readonly isAdvertised: boolean
  /** Whether the attempt to connect still waits for the result. */
  isWanted(): boolean
  /** Asks the system's resolver. */
  ask(answered: (result: Result, isFound: boolean) => void): void
  done(result: Result): void
}

interface Name<Result> {
  requests: LookupRequest<Result>[]
  running: number
  askedMs: number
}

const OVERDUE_MS = 500
const RUNNING_PER_NAME_MAX = 2
const OUTCOMES_MAX = 1024

export class NameLookups<Result> {
  readonly #clock: Pick<Clock, 'monotonicMs'>
  /** The names with a waiting request or a running look-up, in the order of their first request. */
  readonly #names = new Map<string, Name<Result>>()
  /** Whether the last look-up has succeeded, for each advertised name and for each of their domains. */
  readonly #outcomes = new Map<string, boolean>()
  #isAskingDoubtful = false

  constructor(clock: Pick<Clock, 'monotonicMs'>) {
    this.#clock = clock
  }

  lookUp(request: LookupRequest<Result>): void {
    const name = this.#names.getOrInsertComputed(request.name, () => ({
      requests: [],
      running: 0,
      askedMs: 0,
    }))
    const isShared = name.requests.length > 0 && this.#clock.monotonicMs() - name.askedMs < OVERDUE_MS
    name.requests = [...name.requests.filter((earlier) => earlier.isWanted()), request]
    if (name.running === 0 || (!isShared && name.running < RUNNING_PER_NAME_MAX)) this.#ask(name, request)
  }

  /** Begins a look-up, unless the name is doubtful and has to wait for its turn. */
  #ask(name: Name<Result>, request: LookupRequest<Result>): void {
    const outcomes = this.#outcomes
    const domain = request.name.replace(/^[^.]*/, '')
    const isDoubtful = request.isAdvertised && !(outcomes.get(request.name) ?? outcomes.get(domain))
    if (isDoubtful && this.#isAskingDoubtful) return
    this.#isAskingDoubtful ||= isDoubtful
    name.running++
    name.askedMs = this.#clock.monotonicMs()
    request.ask((result, isFound) => {
      if (isDoubtful) this.#isAskingDoubtful = false
      if (--name.running === 0) this.#names.delete(request.name)
      if (outcomes.size >= OUTCOMES_MAX) outcomes.clear()
      // Without requests, a second look-up has overtaken this one.
      if (request.isAdvertised && name.requests.length > 0)
        outcomes.set(request.name, isFound).set(domain, isFound)
      const requests = name.requests.splice(0)
      this.#askWaiting()
      for (const waiting of requests) waiting.done(result)
    })
  }

  #askWaiting(): void {
    for (const [key, name] of this.#names) {
      if (name.running > 0) continue
      const request = name.requests.find((waiting) => waiting.isWanted())
      if (request === undefined) this.#names.delete(key)
      else this.#ask(name, request)
    }
  }
}
