/** Hot keys, big keys, slow calls and clients of the whole cluster. */

import { invalidArgument } from '../kernel/errors.ts'
import { durationIn, integerIn } from '../kernel/option-checks.ts'
import { typedDuration } from '../kernel/text/unit-text.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import { type Bytes, type Duration, parseBytes } from '../kernel/units.ts'
import * as merged from '../observability/cluster/merged-inspection.ts'
import type * as api from '../wire/services/admin.ts'
import { HOT_WINDOW_MS_MAX } from '../wire/services/admin-inspection.ts'
import { checkOptions } from './arguments.ts'
import type { SilentNode } from './every-node.ts'
import type { AdminLink } from './link.ts'

/** An array that also names the nodes that did not answer. `missing` is not enumerable. */
export type Listing<T> = T[] & { readonly missing: readonly SilentNode[] }

export type HotKey = merged.OnNode<api.HotKeyMessage>
export type BigKey = merged.OnNode<api.BigKeyMessage>
export type SlowCall = merged.OnNode<api.SlowCallMessage>

/** A list of connected clients. `total` also counts the clients that `limit` has left out. */
export type Clients = Listing<api.ClientMessage> & { readonly total: number }

export interface InspectionOptions {
  /** The region to inspect. By default, all regions are included. */
  readonly region?: string | undefined
  /** The maximum number of results, up to 1,000. The default is 100. */
  readonly limit?: number | undefined
}

export interface HotKeyOptions extends InspectionOptions {
  /** The minimum number of requests per minute that a key must have, summed over all nodes. The default is 0. */
  readonly threshold?: number | undefined
  /** The time over which the rates are averaged, from `'1s'` to `'1h'`. Default `'1m'`. */
  readonly timeWindow?: Duration | undefined
}

export interface BigKeyOptions extends InspectionOptions {
  /** The minimum size that a stored value must have to be listed, such as `'1mb'`. The default is 0. */
  readonly threshold?: Bytes | undefined
}

const LIMIT = 100
const LIMIT_MAX = 1000
const SEARCH_POLL_MS = 200

export async function hotKeys({ nodes }: AdminLink, options: HotKeyOptions): Promise<Listing<HotKey>> {
  const { region, limit } = requestOf(options, 'getHotKeys', 'threshold', 'timeWindow')
  const { threshold = 0, timeWindow = '1m' } = options
  if (typeof threshold !== 'number' || !(threshold >= 0))
    throw invalidArgument(`threshold is ${String(threshold)}; give requests per minute as a number`)
  const windowMs = Math.round(durationIn(timeWindow, 'timeWindow', '1s', typedDuration(HOT_WINDOW_MS_MAX)))
  // Fetch as many keys as possible, because a key that several nodes serve may be hot in total without ranking high on
  // any one node.
  const { answers, missing } = await nodes.askAll('listHotKeys', { region, limit: LIMIT_MAX, windowMs })
  const keys = merged.mergedHotKeys(answers).filter(({ perMinute }) => perMinute >= threshold)
  return listing(keys, limit, missing)
}

/** Returns the keys with the biggest values, once every responding node has finished a search. */
export async function bigKeys(link: AdminLink, options: BigKeyOptions): Promise<Listing<BigKey>> {
  const request = requestOf(options, 'getBigKeys', 'threshold')
  const bytesMin = parseBytes(options.threshold ?? 0, 'threshold')
  const done: api.ListBigKeysReply[] = []
  const silent: SilentNode[] = []
  for (let round = await link.nodes.askAll('listBigKeys', request); ;) {
    done.push(...round.answers.filter(({ searching }) => !searching))
    silent.push(...round.missing)
    const busy = round.answers.filter(({ searching }) => searching).map(({ nodeId }) => nodeId)
    if (busy.length === 0) break
    await sleep(link.scheduler, SEARCH_POLL_MS)
    round = await link.nodes.gather('listBigKeys', ({ nodeId }) =>
      busy.includes(nodeId) ? request : undefined,
    )
  }
  const keys = merged.mergedBigKeys(done).filter(({ bytes }) => bytes >= bytesMin)
  return listing(keys, request.limit, silent)
}

export async function slowCalls(
  { nodes }: AdminLink,
  options: InspectionOptions,
): Promise<Listing<SlowCall>> {
  const request = requestOf(options, 'getSlowCalls')
  const { answers, missing } = await nodes.askAll('listSlowCalls', request)
  return listing(merged.mergedSlowCalls(answers), request.limit, missing)
}

export async function clients(
  { nodes }: AdminLink,
  options: Pick<InspectionOptions, 'limit'>,
): Promise<Clients> {
  checkOptions(options, ['limit'], 'getClients')
  const { limit } = requestOf(options, 'getClients')
  const { answers, missing } = await nodes.askAll('listClients', { limit: LIMIT_MAX })
  const all = merged.mergedClients(answers)
  const total = Math.max(all.length, ...answers.map((reply) => reply.total))
  return Object.assign(listing(all, limit, missing), { total })
}

export function listing<T>(items: readonly T[], limit: number, missing: readonly SilentNode[]): Listing<T> {
  return Object.defineProperty(Object.assign(items.slice(0, limit), { missing }), 'missing', {
    enumerable: false,
  })
}

function requestOf(options: InspectionOptions, call: string, ...more: string[]): api.InspectionRequest {
  checkOptions(options, ['region', 'limit', ...more], call)
  const { region = '', limit = LIMIT } = options
  return { region, limit: integerIn(limit, 'limit', 1, LIMIT_MAX) }
}
