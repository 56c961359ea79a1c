/** Redis clients whose writes return once a replica has them, for libraries that know nothing of `WAIT`. */

import { type Command, Redis } from 'ioredis'
import { createClient, type RedisClientType } from 'redis'
import { ReplicatedWrites } from '../peers/clients/replicated-writes.ts'

/** The write commands that BentoCache and the shop's scripts use. */
const WRITE_COMMANDS: ReadonlySet<string> = new Set(['set', 'del', 'unlink', 'expire', 'eval'])

export class WaitingRedis extends Redis {
  readonly #writes: ReplicatedWrites

  constructor(address: string) {
    super(`redis://${address}`)
    this.#writes = new ReplicatedWrites(address)
    this.once('end', () => this.#writes.close())
  }

  override sendCommand(command: Command, stream?: Parameters<Redis['sendCommand']>[1]): unknown {
    if (!WRITE_COMMANDS.has(command.name)) return super.sendCommand(command, stream)
    this.#writes.write([command.name, ...(command.args as string[])]).then(command.resolve, command.reject)
    return command.promise
  }
}

/**
 * Opens a node-redis client, which connect-redis requires.
 * @param isReplicated whether each write waits for a replica
 */
export function openNodeRedis(address: string, isReplicated: boolean): RedisClientType {
  const client: RedisClientType = createClient({ url: `redis://${address}` })
  void client.connect()
  if (!isReplicated) return client
  const writes = new ReplicatedWrites(address)
  client.once('end', () => writes.close())
  // These are the three writes of connect-redis.
  return Object.assign(client, {
    set: (key: string, value: string, { expiration }: { expiration: { type: string; value: number } }) =>
      writes.write(['set', key, value, expiration.type, expiration.value]),
    expire: (key: string, seconds: number) => writes.write(['expire', key, seconds]),
    del: (keys: string[]) => writes.write(['del', ...keys]),
  })
}
