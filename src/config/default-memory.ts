/**
 * The default of `memory.limit` is 1 GB, or less for a node whose machine or container has less.
 *
 * A file is validated against 1 GB wherever it is read, so it is valid on every machine or on none. Only the process of a
 * node lowers the default, and with it a backlog that would take more than half. The largest `limits.value` is half of
 * the smallest limit, so the backlog always holds a value.
 */

import type { ClusterFile } from './schema.ts'

export interface FittedFile {
  readonly file: ClusterFile
  /** What was chosen and why, for the log. */
  readonly choice: MemoryChoice
}

export interface MemoryChoice {
  readonly level: 'info' | 'warn'
  readonly message: string
}

const MIB = 1024 * 1024
const DEFAULT_BYTES = 1024 * MIB
export const LIMIT_BYTES_MIN: number = 128 * MIB
/** Room for a health check, one command beside it, and the code of Node.js. The Helm chart leaves the same. */
const RESERVED_BYTES = 128 * MIB

export function memoryLimitOf({ memory }: ClusterFile): number {
  return memory.limit ?? DEFAULT_BYTES
}

/** Chooses the limit for a file that has none. @param memoryBytes what `nodeCount` nodes have together */
export function fitMemory(file: ClusterFile, memoryBytes: number, nodeCount: number): FittedFile {
  const shareBytes = Math.floor((memoryBytes - RESERVED_BYTES) / nodeCount / MIB) * MIB
  const limit = Math.max(LIMIT_BYTES_MIN, Math.min(DEFAULT_BYTES, shareBytes))
  const backlog = file.replication.backlog && Math.min(file.replication.backlog, limit / 2)
  const sharers = nodeCount === 1 ? '' : ` for ${nodeCount} nodes`
  const sentences = [
    `memory.limit is not set, so the node takes ${mib(limit)} of the ${mib(memoryBytes)} that this machine or container has${sharers}`,
  ]
  if (shareBytes < limit)
    sentences.push(
      `A node cannot take less, and the system may kill it: provide at least ${mib(nodeCount * limit + RESERVED_BYTES)}`,
    )
  if (backlog !== file.replication.backlog)
    sentences.push(
      `It keeps a backlog of only ${mib(limit / 2)}: lower replication.backlog, or provide more memory`,
    )
  return {
    file: { ...file, memory: { ...file.memory, limit }, replication: { ...file.replication, backlog } },
    choice: { level: sentences.length === 1 ? 'info' : 'warn', message: sentences.join('. ') },
  }
}

/** Writes a size as cluster.yaml does. */
export function mib(bytes: number): string {
  return `${Math.floor(bytes / MIB)}mb`
}
