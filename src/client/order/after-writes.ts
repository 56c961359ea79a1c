/** Invalidations and `clear` also remove what the client's earlier writes store, also if nobody has awaited those. */

import { CacheError, throwIfAborted } from '../../kernel/errors.ts'
import { within } from '../../kernel/sleep.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { untilAborted } from '../calls/signals.ts'
import type { CallOptions } from '../options/client-options.ts'

/**
 * Runs an invalidation at once, so that no slow write delays it. The order on the streams puts it behind most earlier
 * writes. If one was held, retried or uploaded, the invalidation runs again once they have all ended.
 */
export async function removeAfterWrites(
  calls: RegionCalls,
  options: CallOptions | undefined,
  remove: () => Promise<void>,
): Promise<void> {
  const { core } = calls
  const region = core.order.of(calls.region)
  // Such writes may wait for the function of a store.
  const earlier = core.ownWaits.mayBeWithinStore ? undefined : region.writes.end()
  const { overtaken } = region.writes
  const hadStrays = core.order.strays.endIn(region) !== undefined
  await remove()
  const signal = options?.signal
  const abortable = (end: Promise<unknown>): Promise<unknown> => {
    throwIfAborted(signal)
    return signal === undefined ? end : untilAborted(end, signal, core.signals)
  }
  if (earlier !== undefined) await abortable(earlier)
  if (!hadStrays && (earlier === undefined || region.writes.overtaken === overtaken)) return
  const strays = core.order.strays.endIn(region)
  if (strays !== undefined) {
    core.pending.hold()
    const ended = within(core.scheduler, core.timeoutMs(options), strays, () =>
      Promise.reject(mayStillArrive()),
    )
    await abortable(ended.finally(() => core.pending.release()))
  }
  await remove()
}

function mayStillArrive(): CacheError {
  return new CacheError(
    'OUTCOME_UNKNOWN',
    'the entries were removed, but a write of this client that was not confirmed may still arrive: repeat the call',
  )
}
