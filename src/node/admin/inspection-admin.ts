/**
 * Serves the hot keys, big keys, slow calls, clients and hit curves of this node. Hides keys that the caller may not
 * read.
 */

import { Freshness, NO_ENTRY } from '../../engine/engine.ts'
import type { FullDataPlane } from '../../features/features.ts'
import { BigKeys } from '../../features/inspection/big-keys.ts'
import { requestsOf } from '../../features/inspection/hot-keys.ts'
import { entryOf, maySee } from '../../features/inspection/key-lookup.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { joinedClient } from '../../observability/cluster/merged-inspection.ts'
import type { Caller } from '../../security/audited-admin.ts'
import type * as api from '../../wire/services/admin.ts'
import { HOT_WINDOW_MS_MAX, type KeyMessage } from '../../wire/services/admin-inspection.ts'
import type { NodeContext } from '../node-context.ts'

const LIMIT_DEFAULT = 100
const LIMIT_MAX = 1000
const WINDOW_DEFAULT_MS = 60_000

/** A method that is called without a `caller` hides every key, because it cannot check permissions. */
export class InspectionAdmin implements Partial<api.AdminApi> {
  readonly #node: NodeContext
  readonly #bigKeys: BigKeys

  constructor(node: NodeContext) {
    this.#node = node
    this.#bigKeys = new BigKeys(node.ports.clock, node.ports.work)
  }

  async listHotKeys(request: api.ListHotKeysRequest, caller?: Caller): Promise<api.ListHotKeysReply> {
    const { calls, ports, options } = this.#node
    const windowMs = request.windowMs || WINDOW_DEFAULT_MS
    if (!(windowMs >= 1000 && windowMs <= HOT_WINDOW_MS_MAX))
      throw invalidArgument(`the time window is ${windowMs} ms; give 1s to 1h`)
    const keys = calls.hotKeys
      .rates(windowMs, ports.clock.monotonicMs())
      .filter(this.#regionFilter(request))
      .slice(0, limitOf(request))
      .map((count) => ({
        ...this.#keyView(count.regionId, Buffer.from(count.key, 'latin1'), caller),
        perMinute: requestsOf(count),
        writesPerMinute: count.writes,
        nearHitsPerMinute: count.nearHits,
        client: count.client,
      }))
    return { nodeId: options.nodeId, keys }
  }

  async listBigKeys(request: api.InspectionRequest, caller?: Caller): Promise<api.ListBigKeysReply> {
    const [plane, isInRegion, limit] = [
      this.#requireDataPlane(),
      this.#regionFilter(request),
      limitOf(request),
    ]
    const { engine } = plane
    const { keys: candidates, ...searchStatus } = await this.#bigKeys.find(engine)
    const nowMs = this.#node.ports.clock.monotonicMs()
    const keys: api.BigKeyMessage[] = []
    for (const { regionId, key } of candidates.filter(isInRegion).sort((a, b) => b.bytes - a.bytes)) {
      const entry = entryOf(plane, regionId, key)
      if (entry === NO_ENTRY) continue
      const partition = engine.partition(entry)
      if (!engine.isPrimary(partition)) continue
      if (engine.freshness(entry, engine.clock(partition).nowMs(nowMs)) === Freshness.gone) continue
      if (keys.push({ ...this.#keyView(regionId, key, caller), bytes: engine.valueBytes(entry) }) === limit)
        break
    }
    return {
      nodeId: this.#node.options.nodeId,
      keys: keys.sort((a, b) => b.bytes - a.bytes),
      ...searchStatus,
    }
  }

  async listSlowCalls(request: api.InspectionRequest, caller?: Caller): Promise<api.ListSlowCallsReply> {
    const isInRegion = this.#regionFilter(request)
    const calls = this.#node.calls.slowLog
      .list()
      .filter(({ call }) => request.region === '' || isInRegion(call))
      .slice(0, limitOf(request))
      .map(({ call: { regionId, key, arrivedMs, ...call }, count }) => ({
        ...this.#keyView(regionId, key, caller),
        ...call,
        // The kind is looked up only now, because V8 reports a garbage collection after the calls that it has delayed.
        stalledBy:
          (call.cause === 'stall' &&
            this.#node.ports.work.times.blame(arrivedMs, arrivedMs + call.durationMs)) ||
          '',
        count,
      }))
    return { nodeId: this.#node.options.nodeId, calls }
  }

  async listClients(request: Pick<api.InspectionRequest, 'limit'>): Promise<api.ListClientsReply> {
    // Merge the streams by client id, because a client may have a second stream for large values.
    const byId = new Map<string, api.ClientMessage>()
    for (const stream of this.#node.clients()) {
      const earlierStream = byId.get(stream.id)
      byId.set(stream.id, earlierStream ? joinedClient(earlierStream, stream) : stream)
    }
    const clients = [...byId.values()].sort((a, b) => b.perSecond - a.perSecond).slice(0, limitOf(request))
    return { nodeId: this.#node.options.nodeId, clients, total: byId.size }
  }

  async listHitCurves(request: api.InspectionRequest): Promise<api.ListHitCurvesReply> {
    const { topology, features } = this.#requireDataPlane()
    const curves = topology.regions
      .filter(this.#regionFilter(request))
      .flatMap(({ regionId }) => features.curves.curve(regionId) ?? [])
      .sort((a, b) => b.reads - a.reads)
    return { nodeId: this.#node.options.nodeId, curves: curves.slice(0, limitOf(request)) }
  }

  close(): void {
    this.#bigKeys.close()
  }

  #requireDataPlane(): FullDataPlane {
    const plane = this.#node.dataPlane
    if (plane === undefined) throw new CacheError('NOT_READY', 'the cluster is still starting: try again')
    return plane
  }

  #regionName(regionId: number | undefined): string | undefined {
    return regionId === undefined ? undefined : this.#requireDataPlane().replicator.region(regionId)?.name
  }

  /**
   * Returns a filter for the requested region, or for all existing regions if the request names no region.
   * @throws CacheError UNKNOWN_REGION
   */
  #regionFilter({
    region,
  }: api.InspectionRequest): (one: { readonly regionId: number | undefined }) => boolean {
    const names = this.#requireDataPlane().topology.regions.map(({ name }) => name)
    if (region !== '' && !names.includes(region))
      throw new CacheError('UNKNOWN_REGION', `there is no region ${region}; use one of ${names.join(', ')}`)
    return ({ regionId }) => {
      const name = this.#regionName(regionId)
      return region === '' ? name !== undefined : name === region
    }
  }

  #keyView(regionId: number | undefined, key: Uint8Array | undefined, caller?: Caller): KeyMessage {
    const region = this.#regionName(regionId) ?? ''
    if (regionId === undefined || key === undefined) return { region, key: '', hidden: false }
    const isShown = caller !== undefined && maySee(this.#requireDataPlane(), caller.identity, regionId, key)
    return { region, key: isShown ? Buffer.from(key).toString() : '', hidden: !isShown }
  }
}

function limitOf({ limit }: { readonly limit: number }): number {
  if (limit >= 0 && limit <= LIMIT_MAX) return limit || LIMIT_DEFAULT
  throw invalidArgument(`the limit is ${limit}; give 1 to ${LIMIT_MAX}`)
}
