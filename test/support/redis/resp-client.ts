/**
 * A minimal Redis client that neither reconnects nor retries, and preserves the RESP type of each reply. A simple reply
 * is returned as its line, such as `+OK` or `:1`. A bulk string is `$` followed by its bytes, and an aggregate is an
 * array whose first element is its type.
 */

import type { Duplex } from 'node:stream'

export type Answer = string | Answer[]

export class RespClient {
  readonly socket: Duplex
  /** The messages that arrived while no command was waiting for a reply. */
  readonly messages: Answer[] = []
  readonly closed: Promise<void>
  readonly #waiting: ((answer: Answer) => void)[] = []
  #input = ''
  #at = 0
  #needed = 0

  constructor(socket: Duplex) {
    this.socket = socket
    socket.on('error', () => {})
    socket.on('data', (chunk: Buffer) => this.#take(chunk.toString('latin1')))
    this.closed = new Promise((resolve) => socket.once('close', resolve)).then(() => {
      for (const resolve of this.#waiting.splice(0)) resolve('closed')
    })
  }

  /** Sends one command and returns its reply. The words are latin1 strings, with one character for each byte. */
  send(...words: (string | number)[]): Promise<Answer> {
    const parts = words.map(String).map((word) => `$${word.length}\r\n${word}\r\n`)
    return this.raw(`*${words.length}\r\n${parts.join('')}`)
  }

  /** Sends commands whose words contain no spaces, as one pipeline. */
  all(...lines: string[]): Promise<Answer[]> {
    return Promise.all(lines.map((line) => this.send(...line.split(' '))))
  }

  raw(bytes: string): Promise<Answer> {
    if (this.socket.destroyed) return Promise.resolve('closed')
    this.socket.write(bytes, 'latin1')
    return new Promise((resolve) => this.#waiting.push(resolve))
  }

  #take(bytes: string): void {
    this.#input += bytes
    while (this.#input.length > this.#needed) {
      this.#at = 0
      const answer = this.#read()
      if (answer === undefined) return
      this.#input = this.#input.slice(this.#at)
      this.#needed = 0
      const resolve = this.#waiting.shift()
      if (resolve === undefined) this.messages.push(answer)
      else resolve(answer)
    }
  }

  #read(): Answer | undefined {
    const end = this.#input.indexOf('\r\n', this.#at)
    if (end < 0) return undefined
    const line = this.#input.slice(this.#at, end)
    const [type, count] = [line.charAt(0), Number(line.slice(1))]
    this.#at = end + 2
    if (!'$=*%>'.includes(type) || count < 0) return line === '$-1' ? 'nil' : line
    if (type === '$' || type === '=') {
      this.#at += count + 2
      this.#needed = this.#at - 1
      return this.#at > this.#input.length ? undefined : type + this.#input.slice(end + 2, this.#at - 2)
    }
    const items: Answer[] = [type]
    while (items.length <= (type === '%' ? 2 * count : count)) {
      const item = this.#read()
      if (item === undefined) return undefined
      items.push(item)
    }
    return items
  }
}
