/** Compares the replicas of all partitions, in steps that each take a fraction of a second. */

import type { CacheError } from '../kernel/errors.ts'
import { retrying } from '../kernel/timing/retrying.ts'
import type { AdminApi, VerifyReplicasReply, VerifyReplicasRequest } from '../wire/services/admin.ts'
import { checkOptions } from './arguments.ts'
import type { AdminLink } from './link.ts'

export interface VerifyOptions {
  /** Ends the comparison with ABORTED. */
  readonly signal?: AbortSignal | undefined
  /** Called about once a second. */
  readonly onProgress?: ((progress: VerifyProgress) => void) | undefined
}

export interface VerifyProgress {
  readonly partitionsDone: number
  readonly partitions: number
  readonly entries: number
  /** The estimated remaining time, or undefined until the first partition is done. */
  readonly etaMs: number | undefined
}

export interface VerifiedReplicas {
  readonly partitions: number
  /**
   * The number of entries compared, including locks and pending writes. Each entry counts once, however many copies it
   * has.
   */
  readonly entries: number
  /** The number of partitions that could not be compared, because they have only one in-sync replica. */
  readonly single: number
  /**
   * The partitions whose replicas differ, each with the nodes that disagree with the majority. If no majority agrees,
   * the nodes of all replicas are listed.
   */
  readonly differences: readonly { readonly partition: number; readonly nodeIds: readonly string[] }[]
}

const PARTITIONS_AT_ONCE = 4
const PROGRESS_MS = 1000
const BACKOFF = { firstMs: 100, maxMs: 100 }
/** The time for which a failed comparison step is retried. The time is long enough to outlast a failover. */
const RETRY_FOR_MS = 15_000

export async function verify(link: AdminLink, options: VerifyOptions): Promise<VerifiedReplicas> {
  checkOptions(options, ['signal', 'onProgress'], 'verify')
  const { clock } = link
  const api = link.nodes.any()
  const { partitions } = await api.status({})
  const ended = new AbortController()
  const signal = AbortSignal.any([ended.signal, options.signal ?? ended.signal])
  const begunMs = clock.monotonicMs()
  const differences: VerifiedReplicas['differences'][number][] = []
  const single = new Set<number>()
  let reportedMs = begunMs
  let partitionsDone = 0
  let entries = 0
  const report = (): void => {
    if (clock.monotonicMs() - reportedMs < PROGRESS_MS) return
    reportedMs = clock.monotonicMs()
    const etaMs =
      partitionsDone === 0
        ? undefined
        : Math.round((reportedMs - begunMs) * (partitions / partitionsDone - 1))
    options.onProgress?.({ partitionsDone, partitions, entries, etaMs })
  }
  const compare = async (partition: number): Promise<void> => {
    const nodeIds = new Set<string>()
    let fromHash = 0
    do {
      const reply = await step(link, api, { partition, fromHash }, signal)
      for (const nodeId of reply.differing) nodeIds.add(nodeId)
      if (reply.replicas < 2) single.add(partition)
      entries += reply.entries
      fromHash = reply.nextHash
      report()
    } while (fromHash !== 0)
    if (nodeIds.size > 0) differences.push({ partition, nodeIds: [...nodeIds].sort() })
    partitionsDone++
  }
  const left = Array(partitions).keys()
  const work = async (): Promise<void> => {
    for (const partition of left) await compare(partition)
  }
  await Promise.all(Array.from({ length: PARTITIONS_AT_ONCE }, work)).finally(() => ended.abort())
  return {
    partitions,
    entries,
    single: single.size,
    differences: differences.sort((a, b) => a.partition - b.partition),
  }
}

function step(
  link: AdminLink,
  api: AdminApi,
  request: VerifyReplicasRequest,
  signal: AbortSignal,
): Promise<VerifyReplicasReply> {
  const untilMs = link.clock.monotonicMs() + RETRY_FOR_MS
  const goesOn = ({ retryable }: CacheError): boolean => retryable && link.clock.monotonicMs() <= untilMs
  return retrying(link, { ...BACKOFF, goesOn }, signal, () => api.verifyReplicas(request))
}
