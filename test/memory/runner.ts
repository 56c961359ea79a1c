/** Runs one seed of the memory test: fills a cluster, performs the operations under load, and checks the result. */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { say } from '../chaos/say.ts'
import { LimitedCluster, type Setting } from './limited-cluster.ts'
import { Meter } from './meter.ts'
import { CALLS } from './operations/calls.ts'
import { COMMANDS } from './operations/commands.ts'
import { CROWDS } from './operations/crowds.ts'
import { GATEWAY } from './operations/gateway.ts'
import { MEMBERS } from './operations/members.ts'
import type { Operations } from './operations/operation.ts'
import type { Plan } from './plan.ts'
import { MB } from './values.ts'
import { Workload } from './workload.ts'

export const OPERATIONS: Operations = { ...COMMANDS, ...MEMBERS, ...CALLS, ...GATEWAY, ...CROWDS }

/** The operations that count the entries, so that the background load must not add any. */
const COUNTING = ['restart-all', 'restart-smaller', 'crowds']
/** The time limit for one phase. The limit is generous, because it is meant only to end a phase that hangs. */
const PHASE_MS_MAX = 300_000

/** @returns whether the seed has passed */
export async function runSeed(plan: Plan, setting: Setting, signal: AbortSignal): Promise<boolean> {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-memory-'))
  const problems = await findProblems(plan, new LimitedCluster(plan, setting, folder), signal)
  const hasPassed = problems.length === 0
  for (const problem of problems) say(`  FAILED: ${problem}`)
  if (!hasPassed) say(`  The logs are in ${folder}`)
  rmSync(hasPassed ? folder : join(folder, 'data'), { recursive: true, force: true, maxRetries: 3 })
  return hasPassed
}

async function findProblems(plan: Plan, limited: LimitedCluster, signal: AbortSignal): Promise<string[]> {
  await using cluster = limited
  using meter = new Meter(cluster.groups)
  const problems: string[] = []
  let hasEnded = false
  void perform(plan, cluster, meter, (problem) => problems.push(`${meter.phase}: ${problem}`))
    .catch((error) => problems.push(`${meter.phase}: ${error.code ?? ''} ${error.message}`))
    .then(() => {
      hasEnded = true
    })
  while (!hasEnded && cluster.deaths.length === 0 && !signal.aborted && meter.phaseMs < PHASE_MS_MAX)
    await sleep(100)
  if (!hasEnded) problems.push(`${meter.phase} did not finish`)
  meter.end()
  if (meter.excesses.length > 0) problems.push(`above the limit: ${meter.excesses.join(', ')}`)
  return [...cluster.deaths, ...problems]
}

async function perform(
  plan: Plan,
  cluster: LimitedCluster,
  meter: Meter,
  fail: (problem: string) => void,
): Promise<void> {
  await cluster.start()
  const cache = await cluster.connect()
  const { refusals } = cluster
  const workload = new Workload(cache, plan, refusals)
  const { pages, values } = workload
  const underLoad = async (name: string, work: () => Promise<void> | undefined): Promise<void> => {
    meter.begin(name)
    const stallMs = await workload.during(Promise.resolve(work()), !COUNTING.includes(name))
    const { bytes } = await cache.stats()
    meter.remark = `data ${Math.round(bytes / MB)} MB, longest stall ${Math.round(stallMs)} ms  ${refusals.take()}`
  }
  for (const [at, name] of plan.operations.entries()) {
    await underLoad('fill', () => pages.fill())
    const target = cluster.node(`node${1 + ((plan.seed + at) % 3)}`)
    const phase = (part: string): void => meter.begin(`${name}: ${part}`)
    await underLoad(name, () =>
      OPERATIONS[name]?.({ plan, cluster, target, cache, workload, pages, values, refusals, phase, fail }),
    )
  }
  meter.begin('flush')
  await workload.finish()
}
