/**
 * Counts the errors that a cluster may legitimately return when its memory is full. Any other error fails the test run.
 */

import { SeededRandom } from '../../src/kernel/random.ts'
import { backoffMs } from '../../src/kernel/timing/backoff.ts'
import { codeOf } from '../harness/dist.ts'

const OUTAGE_CODES = [
  'UNAVAILABLE',
  'NO_ROLE',
  'NOT_READY',
  'NOT_ENOUGH_REPLICAS',
  'TIMEOUT',
  'OUTCOME_UNKNOWN',
]

export class Refusals {
  readonly #counts = new Map<string, number>()
  readonly #random = new SeededRandom(1)
  #allowsOutage = false

  /** Makes the errors that an unavailable node causes acceptable too, until the next call of `take`. */
  allowOutage(): void {
    this.#allowsOutage = true
  }

  /**
   * Counts an acceptable error.
   * @throws the given error if it is not acceptable
   */
  count(error: unknown): undefined {
    const code = codeOf(error)
    if (code !== 'OVERLOADED' && !(this.#allowsOutage && OUTAGE_CODES.includes(code))) throw error
    this.#add(code)
  }

  /**
   * The clients' retry policy. Returns the usual backoff delay, and counts OVERLOADED errors, which a successful retry
   * would otherwise hide from the test.
   */
  retry(attempt: number, error: unknown): number {
    if (codeOf(error) === 'OVERLOADED') this.#add('retries after OVERLOADED')
    return backoffMs({ firstMs: 10, maxMs: 500 }, attempt - 1, this.#random)
  }

  /** @returns the result of the call, or undefined if it was refused */
  tolerate<T>(call: Promise<T>): Promise<T | undefined> {
    return call.catch((error) => this.count(error))
  }

  /** Returns the counts as text, and resets them. */
  take(): string {
    const text = [...this.#counts].map(([code, count]) => `${count} ${code}`).join(', ')
    this.#counts.clear()
    this.#allowsOutage = false
    return text
  }

  #add(name: string): void {
    this.#counts.set(name, (this.#counts.get(name) ?? 0) + 1)
  }
}
