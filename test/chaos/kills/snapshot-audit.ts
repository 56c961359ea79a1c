/**
 * Verifies the snapshots that a killed node has left on its disk, as the restarted node will find them. Every listed
 * snapshot must be intact.
 */

import { cpSync, existsSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { LevelSnapshotStore } from '../../../src/adapters/level/level-snapshot-store.ts'
import { lz4Compression } from '../../../src/adapters/lz4/lz4-compression.ts'
import { systemClock } from '../../../src/adapters/system/clock.ts'
import { systemRandom } from '../../../src/adapters/system/random.ts'
import { systemScheduler } from '../../../src/adapters/system/scheduler.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { WorkScheduler } from '../../../src/kernel/timing/work-scheduler.ts'
import { SnapshotLibrary } from '../../../src/snapshot/snapshot-library.ts'

export interface Audit {
  /** The number of listed snapshots, each of which was verified byte by byte. */
  readonly listed: number
  /** The number of snapshots that were unfinished when the node was killed. */
  readonly unfinished: number
  readonly problems: readonly string[]
}

/**
 * Verifies the snapshots of a stopped node. The check works on a copy in `scratch`, so that the node's folder stays
 * unchanged.
 */
export async function auditSnapshots(dataDir: string, scratch: string): Promise<Audit> {
  const folder = join(dataDir, 'snapshots')
  if (!existsSync(folder)) return { listed: 0, unfinished: 0, problems: [] }
  rmSync(scratch, { recursive: true, force: true })
  cpSync(folder, scratch, { recursive: true })
  const problems: string[] = []
  let unfinished = 0
  const store = await LevelSnapshotStore.open(scratch)
  try {
    const library = await SnapshotLibrary.open({
      store,
      compression: lz4Compression,
      clock: systemClock,
      work: new WorkScheduler(systemClock, systemScheduler),
      random: systemRandom,
      log: {
        ...silentLog,
        info: (message) => {
          if (message.includes('unfinished snapshot')) unfinished++
        },
      },
    })
    for (const { id, error } of library.unusable()) problems.push(`${id} can't be used: ${error.message}`)
    for (const { id } of library.list()) {
      const { problems: found } = await library.verify(id)
      for (const { error } of found) problems.push(`${id} is listed, but ${error.message}`)
    }
    return { listed: library.list().length, unfinished, problems }
  } finally {
    await store.close()
    rmSync(scratch, { recursive: true, force: true })
  }
}

/** Returns the longest time in milliseconds that the node took to write a snapshot, according to its log. */
export function slowestSnapshotMs(logFile: string): number {
  let slowestMs = 0
  for (const [, ms] of readFileSync(logFile, 'utf8').matchAll(/"storedBytes":\d+,"ms":(\d+)/g))
    slowestMs = Math.max(slowestMs, Number(ms))
  return slowestMs
}
