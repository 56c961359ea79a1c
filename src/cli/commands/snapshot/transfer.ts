/** Shared code of commands that read or write all entries: a client for raw values, Ctrl-C and progress. */

import { systemClock } from '../../../adapters/system/clock.ts'
import { systemScheduler } from '../../../adapters/system/scheduler.ts'
import type { Cache } from '../../../client/cache.ts'
import type { RawValue } from '../../../client/codecs/raw-value.ts'
import type { Clock } from '../../../kernel/clock.ts'
import { every, type Scheduler } from '../../../kernel/scheduler.ts'
import type { AdminApi } from '../../../wire/admin.ts'
import { withCache } from '../../connection/cache-access.ts'
import { type SharedOptions, withCluster } from '../../connection/connection.ts'
import { report } from '../../terminal/output.ts'

/** Time limit of each call, including retries. Long enough for a failover. */
const CALL_TIMEOUT_MS = 30_000
const PROGRESS_MS = 2_000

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

/** Prints a progress line to stderr now and then while `work` runs, unless the output is JSON. */
export async function withProgress(
  options: SharedOptions,
  line: (elapsedMs: number) => string,
  work: () => Promise<void>,
): Promise<void> {
  const startMs = systemClock.monotonicMs()
  const timer =
    options.output === 'text'
      ? every(systemScheduler, PROGRESS_MS, () => report(line(systemClock.monotonicMs() - startMs)))
      : undefined
  try {
    await work()
  } finally {
    timer?.cancel()
  }
}
