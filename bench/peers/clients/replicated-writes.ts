/**
 * Sends Redis writes that complete once one replica has them, like a quorum write of ringcache. `WAIT 1` is sent in the
 * same pipeline as the write. WAIT blocks its connection, so each write in flight has its own connection.
 */

import { Redis } from 'ioredis6'

export type RedisCommand = readonly [name: string, ...args: (string | number | Buffer)[]]

interface RedisOptions {
  readonly tls?: { readonly ca: string }
}

const WAIT_TIMEOUT_MS = 20_000

export class ReplicatedWrites {
  readonly #address: string
  readonly #options: RedisOptions
  /** The pool of idle connections, which grows to the highest number of concurrent writes. */
  readonly #idle: Redis[] = []

  constructor(address: string, options: RedisOptions = {}) {
    this.#address = address
    this.#options = options
  }

  /**
   * Sends the commands and waits until a replica has them.
   * @returns the reply to the first command
   */
  async write(...commands: readonly RedisCommand[]): Promise<unknown> {
    const connection = this.#idle.pop() ?? new Redis(`redis://${this.#address}`, this.#options)
    const pipeline = connection.pipeline()
    for (const [name, ...args] of commands) pipeline.call(name, args)
    const replies = (await pipeline.wait(1, WAIT_TIMEOUT_MS).exec()) ?? []
    this.#idle.push(connection)
    for (const [error] of replies) if (error !== null) throw error
    if (replies.at(-1)?.[1] === 0) throw new Error(`no replica has a write after ${WAIT_TIMEOUT_MS} ms`)
    return replies[0]?.[1]
  }

  /** Closes the connections. No write may be in flight. */
  close(): void {
    for (const connection of this.#idle.splice(0)) connection.disconnect()
  }
}
