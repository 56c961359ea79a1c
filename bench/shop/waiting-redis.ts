/** An ioredis client whose writes return once a replica has them, for libraries that know nothing of `WAIT`. */

import { type Command, Redis } from 'ioredis'
import { ReplicatedWrites } from '../peers/clients/replicated-writes.ts'

/** The write commands that BentoCache, connect-redis and the shop's scripts use. */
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
