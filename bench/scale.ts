/**
 * `npm run bench -- scale`: simulates clusters of several sizes on virtual time, and prints what each node sends. The
 * results depend on the seed only, not on the machine.
 */

import { writeFileSync } from 'node:fs'
import { NODES_MAX } from '../src/kernel/ids.ts'
import { measureTraffic, type Traffic, type TrafficScenario } from '../test/harness/cluster-traffic.ts'
import { type CommandLine, wholeNumberOf } from '../test/harness/command-line.ts'
import { runCommand } from './command.ts'

const usage = `npm run bench -- scale [options]

  --nodes LIST   sizes of the clusters (3,10,30,100). 100 nodes take several minutes
  --seed N       of the simulation (1)
  --frames       also prints the most frequent types of frames
  --json FILE    also write the results there
`

interface Options {
  readonly sizes: readonly number[]
  readonly seed: number
  readonly showsFrames: boolean
  readonly json: string | undefined
}

const TITLES: Readonly<Record<TrafficScenario, string>> = {
  idle: 'idle, per second',
  tag: 'tag invalidation',
  kill: 'killed node',
  join: 'join',
  hang: 'hung node',
}
const FRAMES_SHOWN = 7

/** Runs the benchmark and returns the exit code: 0 on success, or 2 for invalid arguments. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage, parse, run: measure })
}

function parse(given: CommandLine): Options {
  return {
    sizes: (given.list('nodes') ?? ['3', '10', '30', '100']).map((size) =>
      wholeNumberOf(size, 'nodes', 3, NODES_MAX),
    ),
    seed: given.whole('seed', 1, 0, 2 ** 32 - 1),
    showsFrames: given.has('frames'),
    json: given.text('json'),
  }
}

async function measure({ sizes, seed, showsFrames, json }: Options): Promise<number> {
  const results: (Traffic & { nodes: number; occasion: TrafficScenario })[] = []
  console.log(
    '| nodes | event | messages per node | kB per node | messages of the busiest node | virtual ms |',
  )
  console.log('|--:|---|--:|--:|--:|--:|')
  for (const nodes of sizes) {
    for await (const [occasion, traffic] of measureTraffic(nodes, seed)) {
      results.push({ nodes, occasion, ...traffic })
      const { messages, bytes, busiest, ms, frames } = traffic
      const figures = [
        messages.toFixed(0),
        (bytes / 1000).toFixed(1),
        busiest.toFixed(0),
        ms > 0 ? ms.toFixed(0) : '',
      ]
      console.log(`| ${nodes} | ${TITLES[occasion]} | ${figures.join(' | ')} |`)
      if (showsFrames) console.log(`    ${mostFrequent(frames)}`)
    }
  }
  if (json !== undefined) writeFileSync(json, `${JSON.stringify({ seed, results }, undefined, 2)}\n`)
  return 0
}

function mostFrequent(frames: Traffic['frames']): string {
  return Object.entries(frames)
    .sort(([, a], [, b]) => b - a)
    .slice(0, FRAMES_SHOWN)
    .map(([name, count]) => `${name} ${count.toFixed(1)}`)
    .join(', ')
}
