/** `watch` of a region. */

import { CacheError, throwIfAborted } from '../../kernel/errors.ts'
import { warnOfUnknown } from '../../kernel/option-checks.ts'
import { watchSignal } from '../calls/call.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { type RegionHandle, Target } from '../calls/target.ts'
import type { Router } from '../connection/router.ts'
import type { FeatureHooks } from '../features.ts'
import type { WatchOptions } from '../options/methods.ts'
import { encodePattern } from '../searches/scan.ts'
import { decodeCursor } from './cursor.ts'
import { type KeyPattern, OpenWatch, type Watch, type WatchStart } from './watch.ts'
import type { WatchedName } from './watch-call.ts'

/** Tracks the open watches of a client. They never end by themselves, so a draining client closes them. */
function openWatches(): FeatureHooks & { readonly all: Set<OpenWatch> } {
  const all = new Set<OpenWatch>()
  const close = (): void => {
    for (const one of [...all]) void one.close()
  }
  return { all, drain: close, close }
}

/** Opens a watch. Every change made after the promise resolves is reported. */
export function watch<T>(
  calls: RegionCalls,
  name: string | KeyPattern,
  given: WatchOptions | undefined,
): Promise<Watch<T>> {
  const { core, region } = calls
  return calls.enterSteps(
    'watch',
    typeof name === 'string' ? name : name?.pattern,
    given,
    async (options) => {
      const { signal, from } = options ?? {}
      throwIfAborted(signal)
      const deadline = { ...core.deadline(options) }
      const watched = watchedOf(core.router, region, name)
      const start = (): WatchStart => startOf(core.router, watched)
      const positions = from === undefined ? undefined : decodeCursor(from, start().scope)
      const opened = new OpenWatch(watched, core, start, positions)
      const { all } = core.features.get(openWatches)
      all.add(opened)
      try {
        await opened.begin(deadline, (call) => {
          if (signal !== undefined) watchSignal(call, signal, core)
        })
        throwIfAborted(signal)
        if (opened.closed) throw new CacheError('CLOSED', 'the client was closed')
      } catch (error) {
        all.delete(opened)
        void opened.close()
        throw error
      }
      const unwatch = signal === undefined ? undefined : core.signals.watch(signal, () => void opened.close())
      opened.ended = () => {
        all.delete(opened)
        unwatch?.()
      }
      return opened as Watch<T>
    },
  )
}

function watchedOf(router: Router, region: RegionHandle, name: string | KeyPattern): WatchedName {
  if (typeof name === 'object' && name !== null && 'pattern' in name) {
    warnOfUnknown(name, ['pattern'], 'the first argument of watch')
    return { region, key: undefined, name: encodePattern(region.prefix, name.pattern) }
  }
  const target = targetOf(router, region, name)
  return { region, key: name, name: target.key.slice(0, target.keyEnd) }
}

function targetOf(router: Router, region: RegionHandle, key: string): Target {
  const target = new Target(router.topology)
  target.setKey(region, key)
  return target
}

/** Returns a start position for each partition that may hold a watched key. Zeros stand for the end of the log. */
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
