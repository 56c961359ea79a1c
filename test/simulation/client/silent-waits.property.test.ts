/**
 * Tests that a stalled admin operation always reports why it is waiting (R164). Each run chooses a cluster, an
 * operation to wait for, and a fault that may block the operation:
 *
 * - After ten seconds without progress, both `cluster check` and the waiting call name the node and the cause.
 * - If the operation is blocked from the start by something that only an operator can fix, the call fails before it
 *   reports progress. No other call fails this way.
 * - Once the fault is gone, the operation finishes, and no cause is reported any more.
 */

import { expect, it } from 'vitest'
import type { Admin } from '../../../src/admin/admin.ts'
import { progressOf, stepsLeft } from '../../../src/control/rebalance/progress.ts'
import { toCacheError } from '../../../src/kernel/errors.ts'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import type { TestNode } from '../../../src/testing/test-cluster.ts'
import { adminOf } from '../../harness/admin-on-cluster.ts'
import { isFull } from '../../support/runner/test-size.ts'
import { keysOf, ScriptedCluster } from '../harness/scripted-cluster.ts'

interface Scene {
  readonly cluster: ScriptedCluster
  readonly admin: Admin
  /** The node that is drained, decommissioned or restarted. */
  readonly subject: TestNode
  /** A different node, which suffers the fault. */
  readonly victim: TestNode
}

interface Fault {
  /** A pattern that messages about this fault must match. */
  readonly cause: RegExp
  /** Whether the cluster can recognize that the fault will last until an operator acts. */
  readonly isLasting?: boolean
  /** Called once a second. */
  tick?(second: number): void
  heal(): void
}

type Listener = (progress: unknown, causes?: readonly string[]) => void

const SILENT_SECONDS = 10
/** How long a fault lasts. The duration exceeds the time for which the cluster waits for a failed node to return. */
const FAULT_SECONDS = 50
/**
 * The time that the cluster gets to recover after a fault ends. This time covers the streams' reconnect backoff. It
 * also covers the delay before a node that has hung repeatedly may become a primary again (R69).
 */
const HEALED_MS = 40_000
const CAUSE_CODES = /^(moves|links|disks|node)-|unwritable/

const ADMIN_OPERATIONS: Readonly<Record<string, (scene: Scene, onProgress: Listener) => Promise<unknown>>> = {
  drain: ({ admin, subject }, onProgress) =>
    admin.drainNode(subject.nodeId, { wait: true, force: true, onProgress }),
  decommission: ({ admin, subject }, onProgress) =>
    admin.decommissionNode(subject.nodeId, { wait: true, force: true, onProgress }),
  rebalance: async ({ admin, subject }, onProgress) => {
    await admin.drainNode(subject.nodeId, { force: true })
    return admin.rebalance({ wait: true, onProgress })
  },
  restart: async ({ cluster, admin, subject }, onProgress) => {
    cluster.killNode(subject)
    await new Promise<void>((resolve) => cluster.time.after(1000, resolve))
    cluster.startNode(subject)
    return admin.checkSafe({ wait: true, onProgress })
  },
}

const FAULTS: Readonly<Record<string, (scene: Scene) => Promise<Fault>>> = {
  'a dead node': async ({ cluster, victim }) => {
    cluster.killNode(victim)
    const cause = new RegExp(`(failed|missing):? [^;]*${victim.nodeId}`)
    return { cause, isLasting: true, heal: () => cluster.startNode(victim) }
  },
  'a frozen node': async ({ victim }) => {
    victim.host.pause()
    const cause = new RegExp(`(failed|missing|not answering):? [^;]*${victim.nodeId}`)
    return { cause, heal: () => victim.host.resume() }
  },
  'a node that keeps pausing': async ({ cluster, victim }) => {
    const pause = (): void => {
      victim.host.pause()
      cluster.time.after(1600, () => victim.host.resume())
    }
    for (let count = 0; count < 6; count++) {
      pause()
      await cluster.time.advance(3000)
    }
    const cause = new RegExp(`${victim.nodeId} was silent|(failed|not answering):? [^;]*${victim.nodeId}`)
    return { cause, tick: (second) => second % 8 === 4 && pause(), heal: () => {} }
  },
  'a cut link': async ({ cluster, subject, victim }) => {
    cluster.network.cut(subject.nodeId, victim.nodeId)
    cluster.network.cut(victim.nodeId, subject.nodeId)
    const pair = [subject.nodeId, victim.nodeId].sort().join(' and ')
    return { cause: new RegExp(`no connection between ${pair}`), heal: () => cluster.network.healAll() }
  },
  'full disks': async (scene) => diskFault(scene, 'full'),
  'hanging disks': async (scene) => diskFault(scene, 'hangs'),
  'a pause of the rebalance': async ({ cluster, admin }) => {
    await cluster.run(admin.pauseRebalance())
    return { cause: /rebalance is paused/, isLasting: true, heal: () => void admin.resumeRebalance() }
  },
}

/** Makes the disks of all nodes faulty, except on the first node, which receives the admin calls. */
function diskFault({ cluster, subject }: Scene, kind: 'full' | 'hangs'): Fault {
  const set = (isFaulty: boolean): void => {
    for (const { disk } of cluster.nodes.slice(1)) disk[kind] = isFaulty
  }
  set(true)
  // Expect the report to name a voter other than `subject`, the node that the operation acts on. That node may be
  // restarting, and then cannot report its faulty disk.
  const others = [cluster.node(0).nodeId, subject.nodeId]
  const voter = cluster.record.voters.find(({ nodeId }) => !others.includes(nodeId))
  return { cause: new RegExp(`${voter?.nodeId}[^;:]* cannot write to disk`), heal: () => set(false) }
}

async function sceneOf(random: SeededRandom, nodes: number, replicationFactor: number): Promise<Scene> {
  const options = { nodes, seed: random.uint32(), node: { replicationFactor, partitionCount: 16 } }
  const cluster = await ScriptedCluster.start(
    options,
    /data directory cannot be written|could not be stored|was removed/,
  )
  await cluster.fill(keysOf(50), 'value')
  const others = cluster.nodes.slice(1)
  const take = (): TestNode => others.splice(integerBetween(random, 0, others.length - 1), 1)[0] as TestNode
  return { cluster, admin: adminOf(cluster, [cluster.node(0)], true), subject: take(), victim: take() }
}

/** Returns a string that changes whenever the operation makes progress. */
function progressMark({ record }: ScriptedCluster): string {
  return `${stepsLeft(progressOf(record))} ${record.nodes.map(({ state }) => state)} ${record.voters.length} ${record.ring.nodes.length}`
}

function isDone({ record }: ScriptedCluster): boolean {
  return stepsLeft(progressOf(record)) === 0 && record.nodes.every(({ state }) => state !== 'leaving')
}

async function checkWait(scene: Scene, work: string, faultName: string, leadMs: number): Promise<void> {
  const { cluster, admin } = scene
  const strike = (): Promise<Fault> => (FAULTS[faultName] as (scene: Scene) => Promise<Fault>)(scene)
  const early = leadMs > 0 ? await strike() : undefined
  await cluster.time.advance(leadMs)
  const wait: { said?: string; end?: { readonly error?: string } } = {}
  const listen: Listener = (progress, causes = []) => {
    wait.said = [JSON.stringify(progress), ...causes].join('\n')
  }
  ADMIN_OPERATIONS[work]?.(scene, listen).then(
    () => Object.assign(wait, { end: {} }),
    (error: unknown) => Object.assign(wait, { end: { error: toCacheError(error).message } }),
  )
  if (early === undefined) await cluster.time.advance(100)
  const fault = early ?? (await strike())

  const checked = async (): Promise<string> =>
    (await cluster.run(admin.check())).findings.map(({ message }) => message).join('\n')
  let moved = { mark: '', second: 0 }
  const startMs = cluster.time.monotonicMs()
  for (let second = 0; second < FAULT_SECONDS; second++) {
    fault.tick?.(second)
    await cluster.time.advance(Math.max(0, startMs + 1000 * (second + 1) - cluster.time.monotonicMs()))
    const mark = progressMark(cluster)
    if (mark !== moved.mark) moved = { mark, second }
    if (wait.end !== undefined || second - moved.second < SILENT_SECONDS - 1) continue
    expect(wait.said, 'the wait').toMatch(fault.cause)
    expect(await checked(), 'cluster check').toMatch(fault.cause)
  }

  const error = wait.end?.error
  if (error !== undefined) expect(error, 'the error').toMatch(fault.cause)
  if (error?.includes('cannot finish by itself')) expect(isDone(cluster), error).toBe(false)
  // Expect the wait to fail at once if the fault needs an operator. The `restart` operation is exempt, because its
  // `checkSafe` call is meant to wait for nodes to return.
  if (fault.isLasting && early !== undefined && work !== 'restart' && !isDone(cluster))
    expect(wait, 'a wait that cannot end').toEqual({ end: { error: expect.any(String) } })

  fault.heal()
  // Restart the processes that have exited because they could not open their disks.
  for (const node of cluster.nodes.filter(({ core }) => core?.failure !== undefined)) {
    cluster.killNode(node)
    cluster.startNode(node)
  }
  await cluster.time.advance(HEALED_MS)
  expect({ isDone: isDone(cluster), hasEnded: wait.end !== undefined }).toEqual({
    isDone: true,
    hasEnded: true,
  })
  const { findings } = await cluster.run(admin.check())
  expect(findings.filter(({ code }) => CAUSE_CODES.test(code))).toEqual([])
}

const [WORK_NAMES, FAULT_NAMES] = [Object.keys(ADMIN_OPERATIONS), Object.keys(FAULTS)]
/**
 * The runs cycle through the operations and the faults. The two list lengths are coprime, so a full test run has each
 * combination eight times.
 */
const RUNS = Array.from({ length: FAULT_NAMES.length * (isFull ? 8 * WORK_NAMES.length : 1) }, (_, at) => ({
  work: WORK_NAMES[at % WORK_NAMES.length] as string,
  fault: FAULT_NAMES[at % FAULT_NAMES.length] as string,
  seed: at + 1,
}))

it.each(RUNS)(
  'a $work that is blocked by $fault reports the cause (seed $seed)',
  async ({ work, fault, seed }) => {
    const random = new SeededRandom(seed)
    // Use a replication factor of at least 2 for the `restart` operation, because `checkSafe` would wait forever with a
    // factor of 1.
    const factor = integerBetween(random, work === 'restart' ? 2 : 1, 3)
    const scene = await sceneOf(random, integerBetween(random, 3, 6), factor)
    await checkWait(scene, work, fault, 12_000 * integerBetween(random, 0, 1))
  },
)

it.each([
  ['decommission', 'a dead node', 3, 1],
  ['decommission', 'a dead node', 3, 3],
  ['decommission', 'a dead node', 4, 3],
  ['restart', 'a cut link', 3, 3],
  ['restart', 'a cut link', 5, 3],
  ['drain', 'a node that keeps pausing', 4, 3],
])(
  'a %s that is blocked by %s reports the cause, with %i nodes and %i copies',
  async (work, fault, nodes, factor) => {
    await checkWait(await sceneOf(new SeededRandom(1), nodes, factor), work, fault, 3000)
  },
)
