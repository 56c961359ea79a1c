/**
 * A search runs one operation on all partitions of a region, with one request for each node. A partition that moves
 * between nodes during the search could be missed by both. So each node reports which partitions it has processed
 * ("covered"), and the client asks again for those that are left (R58).
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Topology } from '../../topology/topology.ts'
import { Opcode } from '../../wire/operations.ts'
import type { SearchAnswer } from '../../wire/searches.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { CallOptions } from '../options/client-options.ts'
import { describeSearch, PartitionList, type SearchOperation } from './search-call.ts'

/**
 * Runs the operation until every partition is covered. Each request gets the whole timeout of the call.
 * @param onNodeError if given, receives the errors of nodes, and the search then skips their partitions
 * @returns the partitions with a match, or undefined if a node is too old for the operation
 * @throws the error of one node. Other nodes may have carried out the operation.
 */
export async function search(
  calls: RegionCalls,
  operation: SearchOperation,
  options: CallOptions | undefined,
  onNodeError?: (error: CacheError) => void,
): Promise<number[] | undefined> {
  const { core, region } = calls
  const found: number[] = []
  const { partition: only } = operation
  for (let lists = only === undefined ? regionPartitionLists(calls) : [new PartitionList([only])]; ;) {
    const requests = lists.map((list): Promise<SearchAnswer> => {
      const request = calls.request(describeSearch(region, list, operation), options)
      if (onNodeError === undefined) return request
      return request.catch((error: unknown) => {
        onNodeError(toCacheError(error))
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
    if (left.length === 0 || !isRuleEnabled(core.brokenRules, 'invalidation-by-partition')) return found
    if (left.length === lists.reduce((sum, list) => sum + list.partitions.length, 0))
      throw new CacheError('PROTOCOL_ERROR', 'a search covered none of its partitions')
    lists = groupByPrimary(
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
  prefixOrPattern: Uint8Array,
  durability: number,
  options?: CallOptions,
): Promise<number[]> {
  const w = new ByteWriter(8 + prefixOrPattern.length)
  w.blob(prefixOrPattern)
  const opcode = method === 'clear' ? Opcode.findPrefix : Opcode.findPattern
  return (
    (await search(calls, { method, opcode, flags: durability << 2, rest: w.toBytes() }, options)) ??
    calls.region.partitions(calls.core.router.topology)
  )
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

/** Creates the cache of `regionPartitionLists`, keyed by topology and by the first partition of a placement group. */
function partitionListCache(): WeakMap<Topology, Map<number, readonly PartitionList[]>> {
  return new WeakMap()
}

/** Returns the region's partitions, grouped by primary. The grouping is computed once for each topology. */
function regionPartitionLists(calls: RegionCalls): readonly PartitionList[] {
  const { topology } = calls.core.router
  const { firstPartition } = calls.region.group(topology)
  const cache = calls.core.features.get(partitionListCache)
  const groups = cache.get(topology) ?? new Map<number, readonly PartitionList[]>()
  let lists = groups.get(firstPartition)
  if (lists === undefined) {
    lists = groupByPrimary(topology, calls.region.partitions(topology))
    cache.set(topology, groups.set(firstPartition, lists))
  }
  return lists
}

function groupByPrimary({ partitions, nodes }: Topology, partitionIds: readonly number[]): PartitionList[] {
  // Index 0 collects the partitions without a primary.
  const groups = Array.from({ length: nodes.length + 1 }, (): number[] => [])
  for (const partition of partitionIds) groups[(partitions[partition]?.primary ?? -1) + 1]?.push(partition)
  return groups.filter((group) => group.length > 0).map((group) => new PartitionList(group))
}
