/** An HTTP server on 127.0.0.1 that sends the responses that a test specifies, and records the requests. */

import { createServer, type IncomingHttpHeaders } from 'node:http'
import type { AddressInfo } from 'node:net'

export interface RecordedRequest {
  readonly method: string
  /** The path, including the query string. */
  readonly path: string
  readonly headers: IncomingHttpHeaders
  readonly body: string
}

export interface ScriptedResponse {
  readonly status?: number
  readonly headers?: Readonly<Record<string, string>>
  /** The response body. A string is sent unchanged, and any other value is sent as JSON. */
  readonly body?: unknown
}

export class ScriptedHttp {
  readonly asked: RecordedRequest[] = []
  readonly #server: ReturnType<typeof createServer>

  constructor(answer: (asked: RecordedRequest) => ScriptedResponse) {
    this.#server = createServer((incoming, outgoing) => {
      const pieces: Buffer[] = []
      incoming.on('data', (piece: Buffer) => pieces.push(piece))
      incoming.on('end', () => {
        const { method = '', url: path = '', headers } = incoming
        const asked = { method, path, headers, body: Buffer.concat(pieces).toString() }
        this.asked.push(asked)
        const { status = 200, headers: more = {}, body = '' } = answer(asked)
        outgoing.writeHead(status, more)
        outgoing.end(method === 'HEAD' || typeof body === 'string' ? body : JSON.stringify(body))
      })
    })
  }

  async listen(): Promise<string> {
    await new Promise<void>((settle) => this.#server.listen(0, '127.0.0.1', settle))
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  async close(): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((settle) => this.#server.close(settle))
  }
}
