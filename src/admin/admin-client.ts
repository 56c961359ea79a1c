/**
 * Sends each admin call to the first of several nodes that answers, in the order given. A call moves on to the next
 * node if a node is unreachable, and a read-only call also moves on after a timeout. Any other answer is final.
 */

import { CacheError, toCacheError } from '../kernel/errors.ts'
import { ADMIN_METHODS, handlingOf } from '../security/admin-calls.ts'
import type { AdminApi } from '../wire/services/admin.ts'

/** A connection to one node. */
export interface AdminChannelPort {
  readonly address: string
  /** @throws CacheError UNAVAILABLE when nothing answers, TIMEOUT, or the node's error */
  call(method: keyof AdminApi, request: object, timeoutMs: number): Promise<object>
  close(): void
}

type Callable = Pick<AdminChannelPort, 'call'>

/** @param timeoutMs time limit for the answer of each node */
export function adminClient(channels: readonly Callable[], timeoutMs: number): AdminApi {
  let answering: Callable | undefined
  const call = async (method: keyof AdminApi, request: object): Promise<object> => {
    const order =
      answering === undefined ? channels : [answering, ...channels.filter((one) => one !== answering)]
    const failures: CacheError[] = []
    for (const channel of order) {
      try {
        const reply = await channel.call(method, request, timeoutMs)
        answering = channel
        return reply
      } catch (error) {
        const failure = toCacheError(error)
        const { code } = failure
        const isLateQuestion = code === 'TIMEOUT' && handlingOf(method, request).isQuestion
        if (code !== 'UNAVAILABLE' && code !== 'NOT_READY' && !isLateQuestion) throw failure
        failures.push(failure)
      }
    }
    if (failures.length === 0)
      throw new CacheError('CONFIGURATION', 'no node address is known: pass --address')
    const isLate = failures.every(({ code }) => code === 'TIMEOUT')
    throw new CacheError(
      isLate ? 'TIMEOUT' : 'UNAVAILABLE',
      failures.map(({ message }) => message).join('\n'),
    )
  }
  return Object.fromEntries(
    ADMIN_METHODS.map((method) => [method, (request: object) => call(method, request)]),
    // The cast is safe, because the client, the server and `AdminApi` are all defined by the same proto file.
  ) as unknown as AdminApi
}
