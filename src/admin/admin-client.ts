/**
 * Sends operator calls to the first of several nodes that answers, in the order given. A call that reached no node goes
 * to the next one; any other answer is final.
 */

import { CacheError, toCacheError } from '../kernel/errors.ts'
import { ADMIN_METHODS, type AdminApi } from '../wire/admin.ts'

/** A connection to one node. */
export interface AdminChannelPort {
  readonly address: string
  /** @throws CacheError UNAVAILABLE when nothing answers, TIMEOUT, or the node's error */
  call(method: keyof AdminApi, request: object, timeoutMs: number): Promise<object>
  close(): void
}

/** @param timeoutMs time limit for the answer of each node */
export function adminClient(channels: readonly AdminChannelPort[], timeoutMs: number): AdminApi {
  let answering: AdminChannelPort | undefined
  const call = async (method: keyof AdminApi, request: object): Promise<object> => {
    const order =
      answering === undefined ? channels : [answering, ...channels.filter((one) => one !== answering)]
    const failures: string[] = []
    for (const channel of order) {
      try {
        const reply = await channel.call(method, request, timeoutMs)
        answering = channel
        return reply
      } catch (error) {
        const failure = toCacheError(error)
        // Only an unreachable node, or one that is not ready, leads to the next.
        if (failure.code !== 'UNAVAILABLE' && failure.code !== 'NOT_READY') throw failure
        failures.push(failure.message)
      }
    }
    if (failures.length === 0)
      throw new CacheError('CONFIGURATION', 'no node address is known: pass --address')
    throw new CacheError('UNAVAILABLE', failures.join('\n'))
  }
  return Object.fromEntries(
    ADMIN_METHODS.map((method) => [method, (request: object) => call(method, request)]),
    // Safe, because both ends are defined by the same proto file as AdminApi.
  ) as unknown as AdminApi
}
