/**
 * Keeps commands away from another cluster that answers at the addresses of a configuration, such as that of another
 * project on the same machine. Only a configuration with a `name` says which cluster is meant.
 */

import type { AdminChannelPort } from '../../admin/admin-client.ts'
import { CacheError, type ErrorCode, toCacheError } from '../../kernel/errors.ts'
import type { StatusReply } from '../../wire/admin.ts'

export interface MeantCluster {
  readonly name: string
  /** The configuration that gives the name. */
  readonly file: string
}

/** The node has no cluster yet, or the caller may not ask. The call itself then gets its own answer. */
const TOLERATED_CODES: readonly ErrorCode[] = ['NOT_READY', 'PERMISSION_DENIED']

/** @throws CacheError CONFIGURATION if `found` is the name of another cluster */
export function requireMeant(meant: MeantCluster | undefined, found: string): void {
  if (meant === undefined || meant.name === found) return
  throw new CacheError(
    'CONFIGURATION',
    `${meant.file} is for the cluster ${meant.name}, but the cluster ${found} answered: give each cluster its own ports, or pass --address if you mean ${found}`,
  )
}

/** Asks the node for its cluster before the first call, and again after a failure, since another process may answer then. */
export function onlyMeant(channel: AdminChannelPort, meant: MeantCluster): AdminChannelPort {
  let isChecked = false
  const check = async (timeoutMs: number): Promise<void> => {
    try {
      requireMeant(meant, ((await channel.call('status', {}, timeoutMs)) as StatusReply).clusterName)
      isChecked = true
    } catch (error) {
      if (!TOLERATED_CODES.includes(toCacheError(error).code)) throw error
    }
  }
  return {
    address: channel.address,
    close: () => channel.close(),
    async call(method, request, timeoutMs) {
      if (!isChecked) await check(timeoutMs)
      return channel.call(method, request, timeoutMs).catch((error: unknown) => {
        isChecked = false
        throw error
      })
    },
  }
}
