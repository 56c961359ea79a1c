/**
 * Stops commands from acting on the wrong cluster, for example when another project's cluster on the same machine
 * answers at the configured addresses. The check applies only if the configuration has a `name`.
 */

import type { AdminChannelPort } from '../../admin/admin-client.ts'
import { CacheError, type ErrorCode, toCacheError } from '../../kernel/errors.ts'
import type { StatusReply } from '../../wire/services/admin.ts'

export interface ExpectedCluster {
  readonly name: string
  /** The path of the configuration file that contains the name. */
  readonly file: string
}

/**
 * If the check of the cluster's name fails with one of these codes, the command proceeds without the check. The codes
 * mean that the node has no cluster yet, or that the caller may not read the status.
 */
const TOLERATED_CODES: readonly ErrorCode[] = ['NOT_READY', 'PERMISSION_DENIED']

/** @throws CacheError CONFIGURATION if `found` is the name of another cluster */
export function requireExpectedCluster(meant: ExpectedCluster | undefined, found: string): void {
  if (meant === undefined || meant.name === found) return
  throw new CacheError(
    'CONFIGURATION',
    `${meant.file} is for the cluster ${meant.name}, but the cluster ${found} answered: give each cluster its own ports, or pass --address if you mean ${found}`,
  )
}

/**
 * Wraps a channel so that the cluster's name is checked before the first call. The check is repeated after a failure,
 * because a different process may answer by then.
 */
export function withClusterNameCheck(channel: AdminChannelPort, meant: ExpectedCluster): AdminChannelPort {
  let isChecked = false
  const check = async (timeoutMs: number): Promise<void> => {
    try {
      requireExpectedCluster(
        meant,
        ((await channel.call('status', {}, timeoutMs)) as StatusReply).clusterName,
      )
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
