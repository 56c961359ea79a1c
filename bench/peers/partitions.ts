/** Chooses the number of partitions of a measured cluster. */

import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { mainOf } from '../../test/harness/launch.ts'

const DEFAULT_PARTITIONS = 1024

/** Returns the number of partitions that `ringcache init` of the given build configures. */
export function initialPartitions(build: string): number {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-init-'))
  try {
    execFileSync(process.execPath, [mainOf(build), 'init'], { cwd: folder })
    const [, count] = /partitions: (\d+)/.exec(readFileSync(join(folder, 'cluster.yaml'), 'utf8')) ?? []
    return Number(count ?? DEFAULT_PARTITIONS)
  } finally {
    rmSync(folder, { recursive: true })
  }
}
