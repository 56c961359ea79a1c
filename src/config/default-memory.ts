/**
 * Chooses the default of `memory.limit`, which is 1 GB, or less if the node's machine or container has less memory.
 *
 * Validation always assumes 1 GB, so that a configuration file's validity does not depend on the machine. The default
 * is lowered only when a node starts in its own process.
 *
 * Lowering the default also caps the replication backlog at half of the node's memory limit. The cap still leaves room
 * for any single value: the cap is at least 64 MB (half of LIMIT_BYTES_MIN), and `limits.value` is at most 64 MB.
 */

import type { ClusterFile } from './schema.ts'

export interface FittedFile {
  readonly file: ClusterFile
  /** The log message that says which memory limit was chosen, and why. */
  readonly choice: MemoryChoice
}

export interface MemoryChoice {
  readonly level: 'info' | 'warn'
  readonly message: string
}

const MIB = 1024 * 1024
const DEFAULT_BYTES = 1024 * MIB
export const LIMIT_BYTES_MIN: number = 128 * MIB
/**
 * The memory that is kept out of the default limit. It leaves room for a health check process, one other `ringcache`
 * command, and the Node.js binary. The Helm chart reserves the same amount.
 */
const RESERVED_BYTES = 128 * MIB

export function memoryLimitOf({ memory }: ClusterFile): number {
  return memory.limit ?? DEFAULT_BYTES
}

/**
 * Chooses the memory limit for a file that does not set `memory.limit`.
 * @param memoryBytes the total memory that the `nodeCount` nodes share
 */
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

/** Formats a size in the notation of cluster.yaml, such as `512mb`. */
export function mib(bytes: number): string {
  return `${Math.floor(bytes / MIB)}mb`
}
