/**
 * Writes to a Redis with replicas that count once one replica has them, as a quorum write of ringcache does. `WAIT 1` goes
 * out in one pipeline with the write. It blocks its connection, so each write under way has a connection of its own.
 */

import { Redis } from 'ioredis'

export type RedisCommand = readonly [name: string, ...args: (string | number | Buffer)[]]

interface RedisOptions {
  readonly tls?: { readonly ca: string }
}

const WAIT_TIMEOUT_MS = 20_000

export class ReplicatedWrites {
  readonly #address: string
  readonly #options: RedisOptions
  /** As many as there have been writes under way at once. */
  readonly #idle: Redis[] = []

  constructor(address: string, options: RedisOptions = {}) {
    this.#address = address
    this.#options = options
  }

  /** @returns the reply to the first command */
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

  /** Call it when no write is under way. */
  close(): void {
    for (const connection of this.#idle.splice(0)) connection.disconnect()
  }
}
