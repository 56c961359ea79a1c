/** `watch` of a region. */

import { CacheError, throwIfAborted } from '../../kernel/errors.ts'
import { refuseUnknown } from '../../kernel/option-checks.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { type RegionHandle, Target } from '../calls/target.ts'
import type { Router } from '../connection/router.ts'
import type { FeatureHooks } from '../features.ts'
import type { WatchOptions } from '../options/methods.ts'
import { encodePattern } from '../searches/scan.ts'
import type { PositionHistory, WatchedLogs } from './position-history.ts'
import { type KeyPattern, OpenWatch, type Watch } from './watch.ts'
import type { WatchedName } from './watch-call.ts'

/** Tracks the open watches of a client. A watch never ends by itself, so `close({ drain: true })` closes it at once. */
function openWatches(): FeatureHooks & { readonly watches: Set<OpenWatch> } {
  const watches = new Set<OpenWatch>()
  const close = (): void => {
    for (const openWatch of [...watches]) void openWatch.close()
  }
  return { watches, drain: close, close }
}

/** How a node saves memory when it watches for a gRPC caller. */
interface Forwarding extends Pick<WatchedName, 'answerBytesMax'> {
  readonly History: typeof PositionHistory
}

/** Opens a watch. Every change made after the promise resolves is reported. */
export function watch<T>(
  calls: RegionCalls,
  name: string | KeyPattern,
  rawOptions: WatchOptions | undefined,
  forwarding?: Forwarding,
): Promise<Watch<T>> {
  const { core, region } = calls
  return calls.enterSteps(
    'watch',
    typeof name === 'string' ? name : name?.pattern,
    rawOptions,
    async (options) => {
      const { signal, from } = options ?? {}
      throwIfAborted(signal)
      const deadline = { ...core.deadline(options) }
      const keyOrPattern = {
        ...parseKeyOrPattern(core.router, region, name),
        answerBytesMax: forwarding?.answerBytesMax,
      }
      const logs = (): WatchedLogs => logsOf(core.router, keyOrPattern)
      const newWatch = new OpenWatch(keyOrPattern, core, logs, from, forwarding?.History)
      const { watches } = core.features.get(openWatches)
      watches.add(newWatch)
      try {
        await newWatch.begin(deadline, signal)
        throwIfAborted(signal)
        if (newWatch.closed) throw new CacheError('CLOSED', 'the client was closed')
      } catch (error) {
        watches.delete(newWatch)
        void newWatch.close()
        throw error
      }
      const unwatch =
        signal === undefined ? undefined : core.signals.watch(signal, () => void newWatch.close())
      newWatch.onEnd = () => {
        watches.delete(newWatch)
        unwatch?.()
      }
      return newWatch as Watch<T>
    },
  )
}

function parseKeyOrPattern(router: Router, region: RegionHandle, name: string | KeyPattern): WatchedName {
  if (typeof name === 'object' && name !== null && 'pattern' in name) {
    refuseUnknown(name, ['pattern'], 'the first argument of watch')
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

function logsOf(router: Router, { region, key }: WatchedName): WatchedLogs {
  const { topology } = router
  const { regionId } = region.record(topology)
  const { firstPartition, partitionCount } =
    key === undefined
      ? region.group(topology)
      : { firstPartition: targetOf(router, region, key).partition, partitionCount: 1 }
  return { clusterId: topology.clusterId, regionId, firstPartition, partitionCount }
}
