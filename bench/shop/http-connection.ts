/**
 * A minimal HTTP/1.1 client for one connection to a shop, which sends one request at a time and keeps only the start of
 * each body. The HTTP client of Node.js is avoided because it costs as much CPU as serving a cached page, and the load
 * generator shares the cores with the measured processes.
 */

import { createConnection, type Socket } from 'node:net'

export interface Answer {
  readonly status: number
  /** The cookie that the response sets, as `name=value`, or undefined if the response sets no cookie. */
  readonly cookie: string | undefined
  /** The first kilobytes of the body. */
  readonly start: string
}

export interface HttpRequest {
  readonly path: string
  /** A URL-encoded form body. If it is set, the request is a POST. */
  readonly form?: string
  /** Additional header lines, each terminated by CRLF. */
  readonly headers?: string
}

const KEPT_BYTES = 2048
const TIMEOUT_MS = 30_000

export class HttpConnection {
  readonly #port: number
  readonly #buffer: Buffer = Buffer.allocUnsafe(65_536)
  #socket: Socket | undefined
  #waiting: { resolve(answer: Answer): void; reject(error: Error): void } | undefined
  #text = ''
  #receivedBytes = 0

  constructor(port: number) {
    this.#port = port
  }

  send({ path, form, headers = '' }: HttpRequest): Promise<Answer> {
    const head = `${path} HTTP/1.1\r\nHost: 127.0.0.1\r\n${headers}`
    const type = 'Content-Type: application/x-www-form-urlencoded'
    this.#text = ''
    this.#receivedBytes = 0
    this.#socket ??= this.#connect()
    this.#socket.write(
      form === undefined
        ? `GET ${head}\r\n`
        : `POST ${head}${type}\r\nContent-Length: ${form.length}\r\n\r\n${form}`,
    )
    return new Promise((resolve, reject) => {
      this.#waiting = { resolve, reject }
    })
  }

  close(): void {
    this.#socket?.destroy()
  }

  #connect(): Socket {
    const onread = { buffer: this.#buffer, callback: (bytes: number) => this.#received(bytes) }
    const socket = createConnection({ host: '127.0.0.1', port: this.#port, noDelay: true, onread })
    let reason = new Error('the shop closed the connection')
    socket.setTimeout(TIMEOUT_MS, () => {
      if (this.#waiting !== undefined) socket.destroy(new Error(`no answer in ${TIMEOUT_MS / 1000} s`))
    })
    socket.on('error', (error) => {
      reason = error
    })
    return socket.on('close', () => {
      this.#socket = undefined
      this.#waiting?.reject(reason)
      this.#waiting = undefined
    })
  }

  #received(bytes: number): boolean {
    this.#text += this.#buffer.toString('latin1', 0, Math.min(bytes, KEPT_BYTES - this.#text.length))
    this.#receivedBytes += bytes
    const text = this.#text
    const bodyAt = text.indexOf('\r\n\r\n') + 4
    const bodyBytes = Number(/^content-length: (\d+)/im.exec(text)?.[1])
    if (bodyAt > 3 && this.#receivedBytes === bodyAt + bodyBytes) {
      const cookie = /^set-cookie: ([^;]+)/im.exec(text.slice(0, bodyAt))?.[1]
      this.#waiting?.resolve({ status: Number(text.slice(9, 12)), cookie, start: text.slice(bodyAt) })
      this.#waiting = undefined
    }
    return true
  }
}
