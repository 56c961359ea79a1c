/** The calls of proto/admin.proto about hot keys, big keys, slow calls, clients and hit curves (see admin.ts). */

import type { ListHitCurvesReply } from './admin-curves.ts'

/** The longest time window of `listHotKeys`. */
export const HOT_WINDOW_MS_MAX: number = 3_600_000

export interface KeyMessage {
  readonly region: string
  /** As stored, prefix included. Empty if it is hidden, or if a call has none. */
  readonly key: string
  /** Whether the caller may not read the key. Hidden keys of different nodes can't be matched. */
  readonly hidden: boolean
}

export interface InspectionRequest {
  /** Empty: all regions. */
  readonly region: string
  /** 0: 100. At most 1,000. */
  readonly limit: number
}

export interface ListHotKeysRequest extends InspectionRequest {
  /** From a second to an hour. 0: a minute. */
  readonly windowMs: number
}

/** Several nodes may serve a key. Add their rates before you apply a threshold. */
export interface HotKeyMessage extends KeyMessage {
  /** Estimated requests per minute: reads, writes and hits in near caches. */
  readonly perMinute: number
  readonly writesPerMinute: number
  readonly nearHitsPerMinute: number
  /** The name of the client that makes most of the requests, or of any of them if none does. */
  readonly client: string
}

export interface ListHotKeysReply {
  readonly nodeId: string
  /** The hottest first. */
  readonly keys: readonly HotKeyMessage[]
}

export interface BigKeyMessage extends KeyMessage {
  /** Of the value as stored, after compression. */
  readonly bytes: number
}

export interface ListBigKeysReply {
  readonly nodeId: string
  /** The biggest first, among the entries of which the node is primary. At most 100 of each region. */
  readonly keys: readonly BigKeyMessage[]
  /** Whether a search is still under way. `keys` are then those of the one before, or those found so far. */
  readonly searching: boolean
  /** How long ago the search began that found `keys`. */
  readonly ageMs: number
}

/**
 * - `stall`: the event loop of the node stood still.
 * - `size`: the value is large.
 * - `queue`: the call waited behind others.
 * - `replicas`: it waited for other nodes, or for the near caches of a coherent region.
 * - `work`: carrying it out took the time.
 */
export type SlowCause = 'stall' | 'size' | 'queue' | 'replicas' | 'work'

export interface SlowCallMessage extends KeyMessage {
  /** When it was answered, in milliseconds since the Unix epoch. */
  readonly timeMs: number
  readonly operation: string
  /** Of the value that it wrote or returned. */
  readonly bytes: number
  readonly client: string
  readonly address: string
  readonly durationMs: number
  readonly cause: SlowCause
  /** The code of its error; empty if it succeeded. */
  readonly error: string
  /** Slow calls of this client with the same cause within a second. This is the slowest of them. */
  readonly count: number
}

export interface ListSlowCallsReply {
  readonly nodeId: string
  /** The newest first. */
  readonly calls: readonly SlowCallMessage[]
}

export interface ClientMessage {
  /** The same on all nodes. */
  readonly id: string
  readonly name: string
  /** `host:port`. The port differs from node to node. */
  readonly address: string
  /** Who the client has proved to be. */
  readonly identity: string
  /** Operations per second on this node, over the last 5 to 10 seconds. */
  readonly perSecond: number
  readonly connectedMs: number
  readonly protocolVersion: number
}

export interface ListClientsReply {
  readonly nodeId: string
  /** The busiest first. */
  readonly clients: readonly ClientMessage[]
  /** Including those beyond the limit. */
  readonly total: number
}

/** Reports only on the node that is called. All need the permission `monitor`. */
export interface InspectionApi {
  listHotKeys(request: ListHotKeysRequest): Promise<ListHotKeysReply>
  /** Answers within about a second, and may be polled: searches take a small share of the node's time. */
  listBigKeys(request: InspectionRequest): Promise<ListBigKeysReply>
  listSlowCalls(request: InspectionRequest): Promise<ListSlowCallsReply>
  listClients(request: Pick<InspectionRequest, 'limit'>): Promise<ListClientsReply>
  listHitCurves(request: InspectionRequest): Promise<ListHitCurvesReply>
}
