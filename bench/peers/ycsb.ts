/**
 * Defines the measurements of `--ycsb`: the YCSB workloads with few and with many calls in flight. Each workload is
 * compared with the Redis setup that gives the same guarantees as ringcache.
 */

import type { PeerName, WorkloadName } from './peer.ts'
import { type Cell, markdown } from './report.ts'

interface YcsbRow {
  readonly workload: WorkloadName
  readonly concurrency: readonly number[]
  readonly peer: PeerName
}

export const YCSB_ROWS: readonly YcsbRow[] = [
  { workload: 'C', concurrency: [1, 32, 256], peer: 'ioredis-cluster' },
  { workload: 'B', concurrency: [32, 256], peer: 'ioredis-cluster' },
  { workload: 'A', concurrency: [1, 32, 256], peer: 'ioredis-cluster-wait1' },
]

export function isYcsbPeer(peer: PeerName, workload: WorkloadName): boolean {
  return (
    peer.startsWith('ringcache') || YCSB_ROWS.some((row) => row.workload === workload && row.peer === peer)
  )
}

/** Returns a table with the throughput of each ringcache build, relative to the Redis setup named in each row. */
export function ycsbTable(cells: readonly Cell[]): string {
  const builds = (['ringcache-build', 'ringcache'] as const).filter((build) =>
    cells.some(({ peer }) => peer === build),
  )
  const rows = YCSB_ROWS.flatMap(({ workload, peer }) => {
    const ofWorkload = cells.filter((cell) => cell.workload === workload)
    return ofWorkload
      .filter((cell) => cell.peer === peer)
      .map(({ concurrency, opsPerSecond }) => {
        const ratios = builds.map((build) => {
          const ours = ofWorkload.find((cell) => cell.peer === build && cell.concurrency === concurrency)
          return ours === undefined ? '' : (ours.opsPerSecond / opsPerSecond).toFixed(2)
        })
        return [workload, String(concurrency), peer, ...ratios]
      })
  })
  return markdown([['workload', 'conc', 'peer', ...builds.map((build) => `${build} ×`)], ...rows], [0, 2])
}
