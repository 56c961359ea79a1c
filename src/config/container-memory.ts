/**
 * Reads the memory limit of the process's cgroup on Linux. `process.constrainedMemory()` is not enough: it misses the
 * limit of a parent group, as in a systemd slice, and under version 1 it takes a mere reservation for the limit.
 */

import { posix } from 'node:path'

const MOUNT = '/sys/fs/cgroup'

/**
 * Returns the limit in bytes, or Infinity if there is none.
 * @param read returns the text of a file, or undefined if it cannot be read
 */
export function containerMemoryBytes(read: (path: string) => string | undefined): number {
  const groups = read('/proc/self/cgroup') ?? ''
  const [, version1] = /^\d+:(?:[^:]*,)?memory(?:,[^:]*)?:(.*)$/m.exec(groups) ?? []
  const [, version2] = /^0::(.*)$/m.exec(groups) ?? []
  // A container may see its own group at the root of the mount, although /proc names the group's path on the host.
  // Walking up to the root covers that case too.
  const limits =
    version1 === undefined
      ? ancestors(MOUNT, version2).flatMap((folder) => [
          read(`${folder}/memory.max`),
          read(`${folder}/memory.high`),
        ])
      : ancestors(`${MOUNT}/memory`, version1).flatMap((folder) => [
          read(`${folder}/memory.limit_in_bytes`),
          /^hierarchical_memory_limit (\d+)$/m.exec(read(`${folder}/memory.stat`) ?? '')?.[1],
        ])
  if (limits.every((text) => text === undefined))
    return process.constrainedMemory() || Number.POSITIVE_INFINITY
  // The text "max" and missing files become NaN, and are left out.
  return Math.min(...limits.map((text) => Number.parseInt(text ?? '', 10)).filter((bytes) => bytes > 0))
}

/** Returns the folders of a group and of all groups above it. */
function ancestors(mount: string, group: string | undefined): string[] {
  if (group === undefined) return []
  const names = posix.normalize(group).split('/').filter(Boolean)
  return [mount, ...names.map((_, at) => posix.join(mount, ...names.slice(0, at + 1)))]
}
