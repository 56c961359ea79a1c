/**
 * Replays request traces, and compares the hit ratios of the eviction policies with reference values. The traces run on
 * one node, on three nodes, and on three nodes of which one dies.
 *
 * A trace is a file `NAME.keys.gz` with gzipped little-endian uint32 key ids, one per request. `hit-counts.json`, in
 * the same folder, lists the traces, the capacities and the expected hits of each policy when all entries have the same
 * size.
 */

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { isEarlyPolicy, POLICIES } from '../src/topology/region-settings.ts'
import { CommandLine } from '../test/harness/command-line.ts'
import { lastQuarterStart, type Replay, replayOnCluster, replayOnEngine } from './hit-ratio/replays.ts'
import { readTrace } from './trace.ts'

const HELP = `npm run bench -- hit-ratio --traces DIR [options]
  --traces DIR     folder with hit-counts.json and NAME.keys.gz
  --trace NAME     only this trace; may be repeated, like the next two
  --capacity N     only this capacity
  --policy NAME    only this policy: ${POLICIES.join(', ')}
  --clusters WHICH rows that also run on three nodes: none, all, or some (default): s3-fifo and w-tinylfu at the middle
                   capacity of each trace
  --json FILE      write {"cells":[{"trace","capacity","policy","known","oneNode","threeNodes","takeover","isClose"}]}
The last three columns are differences in points: one node and three nodes from the known ratio, and the last quarter of
the trace from that of one node, after one of three nodes died halfway.
Exits with 1 when lru or fifo differs on one node, another policy by more than 0.5, or a cluster by more than 1.5.`

type KnownHits = Readonly<
  Record<string, { readonly hits: Readonly<Record<string, Readonly<Record<string, number>>>> }>
>

/**
 * The result for one trace, capacity and policy. `known` is the reference hit ratio in percent. The other figures are
 * the measured deviations from `known`, in percentage points.
 */
interface Cell extends Omit<Replay, 'keys'> {
  readonly trace: string
  readonly known: number
  readonly oneNode: number
  readonly threeNodes?: number
  readonly takeover?: number
  readonly isClose: boolean
}

const ONE_NODE_POINTS_MAX = 0.5
const CLUSTER_POINTS_MAX = 1.5

export async function run(args: readonly string[]): Promise<number> {
  const given = new CommandLine(args, HELP)
  if (given.has('help')) {
    console.log(HELP)
    return 0
  }
  const traces = given.text('traces')
  const clusters = given.text('clusters') ?? 'some'
  const json = given.text('json')
  if (traces === undefined || !['none', 'some', 'all'].includes(clusters)) {
    console.error(HELP)
    return 2
  }
  const known = JSON.parse(readFileSync(join(traces, 'hit-counts.json'), 'utf8')) as KnownHits
  const cells: Cell[] = []
  console.log(line('trace', ['capacity', 'policy', 'known', 'one node', '3 nodes', 'takeover']))
  for (const [trace, { hits: byCapacity }] of Object.entries(known)) {
    if (given.list('trace')?.includes(trace) === false) continue
    const keys = readTrace(join(traces, `${trace}.keys.gz`))
    const capacities = Object.keys(byCapacity)
    for (const [capacity, byPolicy] of Object.entries(byCapacity)) {
      for (const [name, knownHits] of Object.entries(byPolicy)) {
        const policy = POLICIES.find((one) => one === name.toLowerCase())
        if (policy === undefined || given.list('policy')?.includes(policy) === false) continue
        if (given.list('capacity')?.includes(capacity) === false) continue
        const isSome = !isEarlyPolicy(policy) && capacity === capacities[capacities.length >>> 1]
        const hasClusters = clusters === 'all' || (clusters === 'some' && isSome)
        const cell = await measure(
          trace,
          { keys, capacity: Number(capacity), policy },
          knownHits,
          hasClusters,
        )
        cells.push(cell)
        console.log(row(cell))
      }
    }
  }
  const close = cells.filter((cell) => cell.isClose).length
  console.log(`${close} of ${cells.length} are close`)
  if (json !== undefined) writeFileSync(json, `${JSON.stringify({ cells }, undefined, 2)}\n`)
  return close === cells.length && close > 0 ? 0 : 1
}

async function measure(
  trace: string,
  replay: Replay,
  knownHits: number,
  hasClusters: boolean,
): Promise<Cell> {
  const { keys, capacity, policy } = replay
  const percent = (hits: number): number => (100 * hits) / keys.length
  const alone = replayOnEngine(replay)
  const oneNode = percent(alone.all - knownHits)
  const isClose = Math.abs(oneNode) <= (isEarlyPolicy(policy) ? 0 : ONE_NODE_POINTS_MAX)
  const cell = { trace, capacity, policy, known: percent(knownHits), oneNode, isClose }
  if (!hasClusters) return cell
  const threeNodes = percent((await replayOnCluster(replay, false)).all - knownHits)
  const { lastQuarter } = await replayOnCluster(replay, true)
  const takeover = (100 * (lastQuarter - alone.lastQuarter)) / (keys.length - lastQuarterStart(keys))
  const farthest = Math.max(Math.abs(threeNodes), Math.abs(takeover))
  return { ...cell, threeNodes, takeover, isClose: isClose && farthest <= CLUSTER_POINTS_MAX }
}

function row({ trace, capacity, policy, known, oneNode, threeNodes, takeover, isClose }: Cell): string {
  const differences = [oneNode, threeNodes, takeover].map((points) =>
    points === undefined ? '' : `${points > 0 ? '+' : ''}${points.toFixed(2)}`,
  )
  const columns = [String(capacity), policy, `${known.toFixed(2)} %`, ...differences]
  return `${line(trace, columns)}${isClose ? '' : '  DIFFERENT'}`.trimEnd()
}

function line(first: string, others: readonly string[]): string {
  return first.padEnd(8) + others.map((text) => text.padStart(11)).join('')
}
