/** A fake database that answers HTTP queries after a delay, and records which process sent each query. */

import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'

export class SlowDatabase implements AsyncDisposable {
  readonly url: string
  /** The process that sent each query, in the order of their arrival. */
  readonly queries: readonly string[]
  readonly #close: () => void

  private constructor(url: string, queries: readonly string[], close: () => void) {
    this.url = url
    this.queries = queries
    this.#close = close
  }

  /** @param unanswered the number of initial queries that never get an answer */
  static async open(answerMs: number, unanswered: number = 0): Promise<SlowDatabase> {
    const queries: string[] = []
    const answer = async (number: number, response: ServerResponse): Promise<void> => {
      await sleep(answerMs)
      response.end(`answer ${number}`)
    }
    const server = createServer((request, response) => {
      const number = queries.push((request.url ?? '').slice(1))
      if (number > unanswered) void answer(number, response)
    })
    server.listen(0, '127.0.0.1')
    await once(server, 'listening')
    const { port } = server.address() as AddressInfo
    return new SlowDatabase(`http://127.0.0.1:${port}`, queries, () => {
      server.close()
      server.closeAllConnections()
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#close()
  }
}
