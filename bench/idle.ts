/**
 * `npm run bench -- idle` measures the cost of an idle cluster as the user and system time of each node, in percent of
 * one core. With `--build`, the nodes of both builds run at the same time, so that other load on the machine affects
 * them equally.
 */

import { writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { NODES_MAX } from '../src/kernel/ids.ts'
import { type CommandLine, UsageError } from '../test/harness/command-line.ts'
import { runCommand } from './command.ts'
import { THIS_BUILD } from './peers/build.ts'
import { connectRingcache } from './peers/clients/ringcache.ts'
import type { Servers } from './peers/peer.ts'
import { busyCores, cpuUsOf, writesOf } from './peers/process-usage.ts'
import { topFunctions } from './peers/profile.ts'
import { missingRingcache, startRingcache } from './peers/servers/ringcache.ts'

const usage = `npm run bench -- idle [options]

  --nodes N        nodes of the cluster (3)
  --build DIR      also measures the built checkout there, at the same time
  --seconds N      how long the nodes are watched (60)
  --settle N       seconds before that: a node that has just started optimizes its code and shrinks its heap (60)
  --clients N      connected clients that ask nothing (0)
  --port-base N    first of the loopback ports used (8300)
  --profile DIR    CPU profiles of this build's nodes, over their whole life; they cost time themselves
  --json FILE      also write the results there
`

type Options = ReturnType<typeof parse>

/** Runs the benchmark and returns the exit code: 0 on success, or 2 for invalid arguments or a missing build. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage, parse, run: measure })
}

function parse(given: CommandLine) {
  const other = given.path('build')
  const builds = other === undefined ? [THIS_BUILD] : [THIS_BUILD, other]
  const problem = builds.map((build) => missingRingcache(build)).find(Boolean)
  if (problem !== undefined) throw new UsageError(problem)
  return {
    builds,
    nodes: given.whole('nodes', 3, 1, NODES_MAX),
    seconds: given.whole('seconds', 60, 1, 86_400),
    settle: given.whole('settle', 60, 0, 86_400),
    clients: given.whole('clients', 0, 0, 1000),
    firstPort: given.whole('port-base', 8300, 1, 65_535 - 2 * NODES_MAX),
    profile: given.text('profile'),
    json: given.text('json'),
  }
}

async function measure(options: Options): Promise<number> {
  const { builds, nodes, seconds, settle, clients, firstPort, profile, json } = options
  const others = await busyCores(1000)
  const clusters: Servers[] = []
  const connected: { close(): Promise<void> }[] = []
  let results: Awaited<ReturnType<typeof watch>>[]
  try {
    for (const [at, build] of builds.entries()) {
      console.error(`starting ${nodes} nodes of ${build}`)
      const profiled = profile === undefined || at > 0 ? {} : { profileFolder: resolve(profile) }
      const servers = await startRingcache(firstPort + at * nodes, { nodes, ...profiled }, build)
      clusters.push(servers)
      for (let count = 0; count < clients; count++) {
        const client = await connectRingcache<string>(servers.addresses)
        connected.push(client)
        await client.set('a key', 'a value')
      }
    }
    console.error(`${settle + seconds} s left`)
    await sleep(1000 * settle)
    results = await Promise.all(clusters.map((servers) => watch(servers, seconds)))
  } finally {
    await Promise.all(connected.map((client) => client.close()))
    await Promise.all(clusters.map((servers) => servers.stop()))
  }
  if (others > 0.1) console.log(`other processes kept ${others.toFixed(2)} cores busy: compare ratios only`)
  console.log(
    '| build | nodes | % of a core, mean | busiest node | writes per second |\n|---|--:|--:|--:|--:|',
  )
  for (const [at, { mean, shares, writes }] of results.entries()) {
    const figures = [nodes, mean.toFixed(2), Math.max(...shares).toFixed(2), writes.toFixed(0)]
    console.log(`| ${at === 0 ? 'this' : '--build'} | ${figures.join(' | ')} |`)
  }
  const [own, other] = results
  if (own && other) console.log(`\nthis build takes ${(own.mean / other.mean).toFixed(2)} times the CPU`)
  for (const file of clusters[0]?.profiles ?? []) console.log(['', file, ...topFunctions(file)].join('\n'))
  if (json !== undefined)
    writeFileSync(json, `${JSON.stringify({ seconds, clients, others, ...own, other }, undefined, 2)}\n`)
  return 0
}

/**
 * Watches the nodes for `seconds`. Returns each node's CPU usage in percent of a core, and how many times per second
 * the average node wrote to a socket or file.
 */
async function watch({ pids }: Servers, seconds: number) {
  const before = pids.map((pid) => cpuUsOf([pid]))
  const writesBefore = writesOf(pids)
  const startMs = performance.now()
  await sleep(1000 * seconds)
  const elapsedUs = 1000 * (performance.now() - startMs)
  const shares = pids.map((pid, at) => (100 * (cpuUsOf([pid]) - (before[at] ?? 0))) / elapsedUs)
  const mean = shares.reduce((sum, share) => sum + share) / pids.length
  return { shares, mean, writes: (1e6 * (writesOf(pids) - writesBefore)) / elapsedUs / pids.length }
}
