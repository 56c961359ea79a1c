/**
 * An HTTP counter that is protected by fencing tokens. It refuses reads and writes whose token is lower than the
 * highest token that it has seen.
 */

import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'

export class GuardedCounter implements AsyncDisposable {
  url = ''
  /** Called when a process reads the counter, before the response is sent. */
  onRead: ((user: string) => void) | undefined
  value = 0
  /** The number of accepted writes. Each write adds one to `value`, unless two processes have read the same value. */
  writes = 0
  /** The number of requests that were refused for an outdated token. */
  refused = 0
  /** Whether the server tells its clients to stop, with status 410, once enough writes have been accepted. */
  mayEnd = false
  #newest = 0n
  readonly #enough: number
  readonly #server = createServer((request, response) => {
    const [, user = '', token = '', value] = (request.url ?? '').split('/')
    response.statusCode = this.#use(user, BigInt(token), value === undefined ? undefined : Number(value))
    response.end(String(this.value))
  })

  private constructor(enough: number) {
    this.#enough = enough
  }

  /** @param enough the number of accepted writes after which the clients may stop */
  static async open(enough: number): Promise<GuardedCounter> {
    const counter = new GuardedCounter(enough)
    counter.#server.listen(0, '127.0.0.1')
    await once(counter.#server, 'listening')
    counter.url = `http://127.0.0.1:${(counter.#server.address() as AddressInfo).port}`
    return counter
  }

  get isDone(): boolean {
    return this.mayEnd && this.writes >= this.#enough
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.close()
    this.#server.closeAllConnections()
  }

  /** @returns the HTTP status of the response */
  #use(user: string, token: bigint, value: number | undefined): number {
    if (token < this.#newest) {
      this.refused++
      return 409
    }
    this.#newest = token
    if (value === undefined) {
      this.onRead?.(user)
    } else {
      this.value = value
      this.writes++
    }
    return this.isDone ? 410 : 200
  }
}
