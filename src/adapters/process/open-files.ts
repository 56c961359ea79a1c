/** Reads this process's limit on open files. Each connection counts as one open file. */

import { readFileSync } from 'node:fs'

/**
 * Returns the limit on open files, which Node.js raises to the hard limit. Returns Infinity if the limit is unknown, as
 * on every system but Linux.
 */
export function openFilesMax(): number {
  try {
    const limit = /^Max open files +(\d+)/m.exec(readFileSync('/proc/self/limits', 'utf8'))?.[1]
    return limit === undefined ? Number.POSITIVE_INFINITY : Number(limit)
  } catch {
    return Number.POSITIVE_INFINITY
  }
}
