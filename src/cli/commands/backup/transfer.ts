/**
 * Shared code of the commands that read or write all entries. This module provides a client for raw values, and handles
 * Ctrl-C.
 */

import { systemClock } from '../../../adapters/system/clock.ts'
import { systemScheduler } from '../../../adapters/system/scheduler.ts'
import type { Cache } from '../../../client/cache.ts'
import type { RawValue } from '../../../client/codecs/raw-value.ts'
import type { Clock } from '../../../kernel/clock.ts'
import type { Scheduler } from '../../../kernel/scheduler.ts'
import type { AdminApi } from '../../../wire/services/admin.ts'
import { withCache } from '../../connection/cache-access.ts'
import { type SharedOptions, withCluster } from '../../connection/connection.ts'

/** The time limit of each call, including retries. The limit is long enough to outlast a failover. */
const CALL_TIMEOUT_MS = 30_000

export interface Transfer {
  readonly api: AdminApi
  readonly client: Cache<RawValue>
  readonly ports: { readonly clock: Clock; readonly scheduler: Scheduler }
  /** Fires on SIGINT and SIGTERM. A second signal ends the process. */
  readonly signal: AbortSignal
}

export async function withTransfer(
  options: SharedOptions,
  run: (transfer: Transfer) => Promise<void>,
): Promise<void> {
  const stop = new AbortController()
  const onSignal = (): void => stop.abort()
  await withCluster(options, (api) =>
    withCache(options, 'default', CALL_TIMEOUT_MS, async ({ client }) => {
      process.once('SIGINT', onSignal).once('SIGTERM', onSignal)
      try {
        const ports = { clock: systemClock, scheduler: systemScheduler }
        await run({ api, client, ports, signal: stop.signal })
      } finally {
        process.off('SIGINT', onSignal).off('SIGTERM', onSignal)
      }
    }),
  )
}
