/**
 * `npm run bench -- shop` runs simulated customers against two processes of examples/shop. The shop first runs on
 * BentoCache, with a single Redis and with a Redis that keeps three copies. It then runs on a ringcache cluster with
 * full memory, in which one node dies and returns and another node joins. bench/README.md describes the method.
 */

import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { runCommand } from './command.ts'
import { warnIfBusy } from './peers/process-usage.ts'
import { requireFreePorts } from './peers/servers/process.ts'
import { compare } from './shop/comparison.ts'
import { formatDuration } from './shop/meter.ts'
import { parseOptions, type ShopBenchOptions, USAGE } from './shop/options.ts'
import { type PeerResult, runPeer } from './shop/peer-run.ts'
import { planOf } from './shop/plan.ts'
import { goalsOf, render, renderComparison } from './shop/report.ts'
import { runRingcache } from './shop/ringcache-run.ts'

interface Outcome {
  readonly results: object
  /** The number of faults of each kind that customers saw while the shop ran on this build of ringcache. */
  readonly faults: Readonly<Record<string, number>>
}

/**
 * Runs the benchmark and returns the exit code: 0 on success, 1 if the run failed or customers saw a fault on
 * ringcache, or 2 for invalid arguments.
 */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: parseOptions, run: measure })
}

async function measure(options: ShopBenchOptions): Promise<number> {
  if (options.peerCopies.length > 0 && spawnSync('redis-server', ['--version']).error !== undefined) {
    console.error('redis-server is missing: run sudo scripts/install-services.sh, or give --no-peer')
    return 1
  }
  await warnIfBusy()

  const folder = mkdtempSync(join(tmpdir(), 'ringcache-shop-'))
  const removeFolder = (): void => rmSync(folder, { recursive: true, force: true, maxRetries: 3 })
  process.once('exit', removeFolder)
  let isRight = false
  try {
    const { results, faults } = await (options.isComparison ? inTurns : withFailures)(options, folder)
    if (options.json !== undefined)
      writeFileSync(options.json, `${JSON.stringify({ node: process.version, ...results }, undefined, 2)}\n`)
    isRight = Object.values(faults).every((count) => count === 0)
  } catch (error) {
    console.error(error instanceof Error ? error.message : error)
  }
  process.off('exit', removeFolder)
  if (isRight) removeFolder()
  else console.error(`FAILED. The logs of the nodes are in ${folder}`)
  return isRight ? 0 : 1
}

async function withFailures(options: ShopBenchOptions, folder: string): Promise<Outcome> {
  const plan = planOf(options, folder)
  await requireFreePorts([...plan.nodePorts, ...plan.shopPorts, ...plan.redisPorts])
  const peerMs = options.peerCopies.length * plan.comparedMs
  const peerTime = peerMs > 0 ? `${formatDuration(peerMs)} on BentoCache and ` : ''
  console.error(`${peerTime}${formatDuration(plan.endMs)} on ringcache, after filling each cache`)
  const peers: PeerResult[] = []
  for (const copies of options.peerCopies) peers.push(await runPeer(plan, copies))
  const ringcache = await runRingcache(plan)
  for (const line of render(plan, ringcache, peers)) console.log(line)
  return { results: { goals: goalsOf(plan, ringcache, peers), peers, ringcache }, faults: ringcache.faults }
}

async function inTurns(options: ShopBenchOptions, folder: string): Promise<Outcome> {
  const caches = await compare(options, folder)
  for (const line of renderComparison(caches)) console.log(line)
  return { results: { caches }, faults: caches.at(-1)?.faults ?? {} }
}
