/**
 * Scripted scenarios in which processes hang or are cut off. Other replicas must soon replace such a process, but must
 * not replace a healthy process.
 */

import { setResultOf, text } from '../../support/clusters/cluster-bench.ts'
import { type RuleBench, type Schedule, schedule } from './schedule.ts'

/**
 * The time allowed for replacing a primary: 1.1 s without frames from it, two queries to the other replicas, a commit
 * and a takeover.
 */
const REPLACED_MS = 1900

function hang(bench: RuleBench, ...machines: number[]): void {
  for (const at of machines) bench.hosts[at]?.pause()
}

/** @returns a description of the failure if no other machine accepts writes after `limitMs` */
async function isReplaced(bench: RuleBench, limitMs: number = REPLACED_MS): Promise<string | undefined> {
  await bench.time.advance(limitMs)
  const next = bench.primaryOf()
  if (next <= 0 || !bench.serves(next)) return `nobody has replaced the primary within ${limitMs} ms`
  const client = await bench.client(next)
  const result = await bench.run(client.set('k', text('w'), { timeoutMs: 200 }))
  return typeof setResultOf(result) === 'number' ? undefined : 'the new primary has no majority'
}

function staysPrimary(bench: RuleBench): string | undefined {
  return bench.primaryOf() === 0 ? undefined : 'a healthy primary was replaced'
}

/** Blocks the ordinary shrinking of the in-sync set, so that a replica can be removed only for being unresponsive. */
function keepMembers(bench: RuleBench): void {
  bench.register.refuses = ({ kind }) => kind === 'InSyncShrunk'
}

export const SILENCE_SCHEDULES: readonly Schedule[] = [
  schedule('a hung primary is replaced before it is declared dead', ['silent-leaves'], {}, async (bench) => {
    await bench.time.advance(600)
    hang(bench, 0)
    return isReplaced(bench)
  }),
  schedule(
    'a single cut link does not cause the primary to be replaced',
    ['silence-of-majority'],
    {},
    async (bench) => {
      await bench.time.advance(600)
      keepMembers(bench)
      bench.cut(0, 1)
      await bench.time.advance(2500)
      return staysPrimary(bench)
    },
  ),
  schedule(
    'a follower that stalled reads its pending frames before it reports the primary as unresponsive',
    ['silence-after-reading'],
    {},
    async (bench) => {
      await bench.time.advance(750)
      keepMembers(bench)
      bench.cut(0, 1)
      hang(bench, 2)
      // Delay the primary's frames to machine 2. On resuming, machine 2 then first reads the other follower's query
      // about the primary, which arrives on another stream.
      bench.network.delay('n0', 'n2', 1850)
      await bench.time.advance(2150)
      bench.network.delay('n0', 'n2', 0)
      bench.hosts[2]?.resume()
      await bench.time.advance(1000)
      return staysPrimary(bench)
    },
  ),
  schedule(
    'a delayed report that the primary is unresponsive does not replace a recovered primary',
    ['silence-latest-question'],
    {},
    async (bench) => {
      await bench.time.advance(600)
      keepMembers(bench)
      bench.cut(0, 1)
      hang(bench, 0)
      bench.network.delay('n2', 'n1', 800)
      await bench.time.advance(1300)
      bench.hosts[0]?.resume()
      await bench.time.advance(2000)
      return staysPrimary(bench)
    },
  ),
  schedule(
    'a replaced primary soon stops acknowledging writes of the durability one',
    ['weak-reads-in-touch'],
    {},
    async (bench) => {
      const client = await bench.client(0)
      await bench.write(client, 'k', 'v', { durability: 3 })
      await bench.time.advance(600)
      bench.isolate(0)
      const harm = await isReplaced(bench)
      if (harm !== undefined) return harm
      const write = await bench.run(client.set('k', text('x'), { durability: 1 }))
      return typeof setResultOf(write) === 'number' ? 'a write was acknowledged, and is lost' : undefined
    },
  ),
  schedule(
    'a replica that has moved to a newer epoch grants no lease to its former primary',
    ['refusal-ends-lease'],
    { nodes: 5 },
    async (bench) => {
      const client = await bench.client(0)
      await bench.write(client, 'k', 'v', { durability: 3 })
      await bench.time.advance(600)
      bench.isolate(0)
      const harm = await isReplaced(bench)
      if (harm !== undefined) return harm
      // Reconnect machine 2, so that it answers the frames of its former primary, which has not learned of the
      // takeover.
      bench.heal(0, 2)
      await bench.time.advance(600)
      return bench.hasLease(0) ? 'a former primary holds a lease' : undefined
    },
  ),
  schedule(
    'several reports of the same unresponsive primary remove only that primary',
    ['silent-names-epoch'],
    { nodes: 5, replicas: 5 },
    async (bench) => {
      await bench.time.advance(600)
      hang(bench, 0)
      await bench.time.advance(REPLACED_MS)
      return bench.inSync.length === 4 ? undefined : `the set is ${bench.inSync.join()}`
    },
  ),
  schedule(
    'a takeover does not wait for a second hung replica',
    ['silence-in-takeover'],
    { nodes: 5, replicas: 4 },
    async (bench) => {
      await bench.time.advance(600)
      hang(bench, 0, 3)
      return isReplaced(bench)
    },
  ),
  schedule(
    'a primary that is cut off from its followers does not remove them from the in-sync set',
    ['shrink-in-touch'],
    { nodes: 5, node: { replicaTimeoutMs: 700 } },
    async (bench) => {
      const client = await bench.client(0)
      await bench.time.advance(600)
      await bench.write(client, 'k', 'v', { durability: 3 })
      // Cut the primary off. With the short `replicaTimeoutMs`, the primary times out its followers before they notice
      // its silence.
      bench.cut(0, 1)
      bench.cut(0, 2)
      return isReplaced(bench)
    },
  ),
]
