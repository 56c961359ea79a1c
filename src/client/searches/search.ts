/**
 * A search runs one operation on all partitions of a region, with one request for each node. Each node says which
 * partitions it has covered, and the client asks again for the rest: a partition may move from a node that was not
 * asked yet to one that was (R58).
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import type { Topology } from '../../topology/topology.ts'
import { Opcode } from '../../wire/operations.ts'
import type { SearchAnswer } from '../../wire/searches.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { PartitionList, SearchCall, type SearchOperation } from '../calls/search-call.ts'
import type { CallOptions } from '../options/client-options.ts'

/**
 * Runs the operation until every partition is covered. Each request gets the whole timeout of the call.
 * @param failed if given, receives the errors of nodes, whose partitions are then skipped instead of failing the search
 * @returns the partitions with a match, or undefined if a node is too old for the operation
 * @throws the error of one node. Other nodes may have carried out the operation.
 */
export async function search(
  calls: RegionCalls,
  operation: SearchOperation,
  options: CallOptions | undefined,
  failed?: (error: CacheError) => void,
): Promise<number[] | undefined> {
  const { core, region } = calls
  const found: number[] = []
  for (let lists = wholeRegion(calls); ; ) {
    const requests = lists.map((list): Promise<SearchAnswer> => {
      const request = calls.send(new SearchCall(region, list, operation, core.deadline(options)), options)
      if (failed === undefined) return request
      return request.catch((error: unknown) => {
        failed(toCacheError(error))
        return { found: [], left: [] }
      })
    })
    let answers: SearchAnswer[]
    try {
      answers = await allAnswers(requests)
    } catch (error) {
      if (toCacheError(error).code === 'UNSUPPORTED') return undefined
      throw error
    }
    const left: number[] = []
    for (const answer of answers) {
      for (const partition of answer.found) found.push(partition)
      for (const partition of answer.left) left.push(partition)
    }
    if (left.length === 0 || !keeps(core.brokenRules, 'invalidation-by-partition')) return found
    if (left.length === lists.reduce((sum, list) => sum + list.partitions.length, 0))
      throw new CacheError('PROTOCOL_ERROR', 'a search covered none of its partitions')
    lists = byPrimary(
      core.router.topology,
      left.sort((a, b) => a - b),
    )
  }
}

/**
 * The partitions that have keys with a prefix (`clear`) or keys that match a pattern (`scan`). If a node cannot search,
 * all partitions are returned.
 * @param durability a DurabilityCode: how many replicas must agree that the other partitions have no such keys
 */
export async function partitionsWithKeys(
  calls: RegionCalls,
  method: 'clear' | 'scan',
  wanted: Uint8Array,
  durability: number,
  options?: CallOptions,
): Promise<number[]> {
  const { router, settings } = calls.core
  const all = partitionsOf(calls)
  // A search relies on retries until it knows a node's protocol version, and a custom retry policy may not allow them.
  if (
    settings.retry !== undefined &&
    all.some((partition) => router.primaryOf(partition)?.protocolVersion === 0)
  )
    return all
  const w = new ByteWriter(8 + wanted.length)
  w.blob(wanted)
  const opcode = method === 'clear' ? Opcode.findPrefix : Opcode.findPattern
  return (await search(calls, { method, opcode, flags: durability << 2, rest: w.toBytes() }, options)) ?? all
}

export function partitionsOf({ core, region }: RegionCalls): number[] {
  const { firstPartition, partitionCount } = region.group(core.router.topology)
  const partitions: number[] = []
  for (let i = 0; i < partitionCount; i++) partitions.push(firstPartition + i)
  return partitions
}

/**
 * Waits for all requests, even if one fails.
 * @throws one of the errors, preferring an unknown outcome, because the caller must learn that something may have
 * changed
 */
export async function allAnswers<T>(requests: readonly Promise<T>[]): Promise<T[]> {
  const values: T[] = []
  const failures: unknown[] = []
  for (const answer of await Promise.allSettled(requests)) {
    if (answer.status === 'fulfilled') values.push(answer.value)
    else failures.push(answer.reason)
  }
  if (failures.length === 0) return values
  throw failures.find((failure) => toCacheError(failure).outcome === 'unknown') ?? failures[0]
}

/**
 * Caches the results of `wholeRegion` by topology and placement group. A group is identified by its first partition.
 */
function knownLists(): WeakMap<Topology, Map<number, readonly PartitionList[]>> {
  return new WeakMap()
}

/** Returns the region's partitions, grouped by primary. The grouping is computed once for each topology. */
function wholeRegion(calls: RegionCalls): readonly PartitionList[] {
  const { topology } = calls.core.router
  const { firstPartition } = calls.region.group(topology)
  const known = calls.core.features.get(knownLists)
  const groups = known.get(topology) ?? new Map<number, readonly PartitionList[]>()
  let lists = groups.get(firstPartition)
  if (lists === undefined) {
    lists = byPrimary(topology, partitionsOf(calls))
    known.set(topology, groups.set(firstPartition, lists))
  }
  return lists
}

function byPrimary({ partitions, nodes }: Topology, wanted: readonly number[]): PartitionList[] {
  // Index 0 collects the partitions without a primary.
  const groups = Array.from({ length: nodes.length + 1 }, (): number[] => [])
  for (const partition of wanted) groups[(partitions[partition]?.primary ?? -1) + 1]?.push(partition)
  return groups.filter((group) => group.length > 0).map((group) => new PartitionList(group))
}
