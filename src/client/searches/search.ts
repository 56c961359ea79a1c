/**
 * Goes through a region node by node. Each node says which partitions it has covered, and the client asks again for the
 * rest: a partition may move from a node that was not asked yet to one that was (R58).
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import type { Topology } from '../../topology/topology.ts'
import { Opcode } from '../../wire/operations.ts'
import type { CoveredPartition } from '../../wire/searches.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { SearchCall, type SearchOperation } from '../calls/search-call.ts'
import type { CallOptions } from '../options/client-options.ts'

/**
 * Each request has the time limit of the call.
 * @param failed is told of the errors of nodes instead; their partitions are left out
 * @returns the partitions that have what was looked for; undefined if a node does not know the operation yet
 * @throws the error of one node; then others may have carried it out
 */
export async function search(
  calls: RegionCalls,
  operation: SearchOperation,
  options: CallOptions | undefined,
  failed?: (error: CacheError) => void,
): Promise<number[] | undefined> {
  const { core, region } = calls
  const found: number[] = []
  const isCovered = new Uint8Array(core.router.topology.partitions.length)
  for (let left = partitionsOf(calls); left.length > 0; ) {
    const requests = byPrimary(core.router.topology, left).map((partitions) => {
      const request = calls.send(
        new SearchCall(region, partitions, operation, core.deadline(options)),
        options,
      )
      if (failed === undefined) return request
      return request.catch((error: unknown) => {
        failed(toCacheError(error))
        return partitions.map((partition) => ({ partition, isFound: false }))
      })
    })
    let answers: (readonly CoveredPartition[])[]
    try {
      answers = await allAnswers(requests)
    } catch (error) {
      if (toCacheError(error).code === 'UNSUPPORTED') return undefined
      throw error
    }
    for (const covered of answers) {
      for (const { partition, isFound } of covered) {
        isCovered[partition] = 1
        if (isFound) found.push(partition)
      }
    }
    const before = left.length
    left = keeps(core.brokenRules, 'invalidation-by-partition')
      ? left.filter((partition) => isCovered[partition] === 0)
      : []
    if (left.length === before)
      throw new CacheError('PROTOCOL_ERROR', 'a search covered none of its partitions')
  }
  return found
}

/**
 * The partitions that have keys with a prefix (`clear`) or keys that match a pattern (`scan`); all, if a node can't tell.
 * @param durability a DurabilityCode: how many replicas must agree that the others have none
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
  // A search waits for the first answer of a node by retries, which the application may have switched off.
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

/** Waits for all, also if one fails. @throws one of the errors; an unknown outcome says more than a known one */
export async function allAnswers<T>(requests: readonly Promise<T>[]): Promise<T[]> {
  const answers = await Promise.allSettled(requests)
  const failures = answers.flatMap((answer) => (answer.status === 'rejected' ? [answer.reason] : []))
  if (failures.length > 0)
    throw failures.find((failure) => toCacheError(failure).outcome === 'unknown') ?? failures[0]
  return answers.flatMap((answer) => (answer.status === 'fulfilled' ? [answer.value] : []))
}

function byPrimary({ partitions, nodes }: Topology, wanted: readonly number[]): number[][] {
  // The first is for partitions without a primary.
  const groups = Array.from({ length: nodes.length + 1 }, (): number[] => [])
  for (const partition of wanted) groups[(partitions[partition]?.primary ?? -1) + 1]?.push(partition)
  return groups.filter((group) => group.length > 0)
}
