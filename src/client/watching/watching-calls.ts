/** `watch` of a region. */

import { CacheError, throwIfAborted, toCacheError } from '../../kernel/errors.ts'
import { watchSignal } from '../calls/call.ts'
import { rejectWithCallers } from '../calls/call-error.ts'
import { type RegionHandle, Target } from '../calls/target.ts'
import type { Router } from '../connection/router.ts'
import type { RegionCalls } from '../operations/many-keys.ts'
import { encodePattern } from '../searches/scan.ts'
import { decodeCursor } from './cursor.ts'
import { type KeyPattern, OpenWatch, type Watch, type WatchOptions, type WatchStart } from './watch.ts'
import type { WatchedName } from './watch-call.ts'

/** Resolves once every change from then on is reported. */
export async function watch<T>(
  { starter, region }: RegionCalls,
  name: string | KeyPattern,
  given: WatchOptions | undefined,
): Promise<Watch<T>> {
  const { core } = starter
  let opened: OpenWatch | undefined
  try {
    const options = starter.check('watch', given)
    const { signal, from } = options ?? {}
    throwIfAborted(signal)
    const { deadlineMs, timeoutMs } = core.budget(options)
    const watched = watchedOf(core.router, region, name)
    const start = (): WatchStart => startOf(core.router, watched)
    const positions = from === undefined ? undefined : decodeCursor(from, start().scope)
    opened = new OpenWatch(watched, core, start, positions)
    core.watches.add(opened)
    await opened.begin({ deadlineMs, timeoutMs }, (call) => {
      if (signal !== undefined) watchSignal(call, signal, core)
    })
    throwIfAborted(signal)
    if (opened.closed) throw new CacheError('CLOSED', 'the client was closed')
    const one = opened
    const unwatch = signal === undefined ? undefined : core.signals.watch(signal, () => void one.close())
    one.ended = () => {
      core.watches.delete(one)
      unwatch?.()
    }
    return one as Watch<T>
  } catch (error) {
    if (opened !== undefined) {
      core.watches.delete(opened)
      void opened.close()
    }
    const shown = typeof name === 'string' ? name : name?.pattern
    return rejectWithCallers(starter.failure(toCacheError(error), 'watch', shown))
  }
}

function watchedOf(router: Router, region: RegionHandle, name: string | KeyPattern): WatchedName {
  if (typeof name === 'object' && name !== null && 'pattern' in name)
    return { region, key: undefined, name: encodePattern(region.prefix, name.pattern) }
  const target = targetOf(router, region, name)
  return { region, key: name, name: target.key.slice(0, target.keyEnd) }
}

function targetOf(router: Router, region: RegionHandle, key: string): Target {
  const target = new Target(router.topology)
  target.setKey(region, key)
  return target
}

/** The present end of the log in each partition that may hold what is watched. */
function startOf(router: Router, { region, key }: WatchedName): WatchStart {
  const { topology } = router
  const { regionId } = region.record(topology)
  const { firstPartition, partitionCount } = region.group(topology)
  const partitions =
    key === undefined
      ? Array.from({ length: partitionCount }, (_, i) => firstPartition + i)
      : [targetOf(router, region, key).partition]
  return {
    scope: { clusterId: topology.clusterId, regionId },
    positions: partitions.map((partition) => ({ partition, epoch: 0, next: 0, record: 0 })),
  }
}
