/**
 * Scripted fault scenarios for takeovers. A new primary must hold every acknowledged write, and the previous primary
 * must be unable to acknowledge any further write.
 */

import { setResultOf, text } from '../../support/clusters/cluster-bench.ts'
import { type RuleBench, type Schedule, schedule } from './schedule.ts'

/**
 * Makes a write that machines 0 and 2 hold but machine 1 lacks. Then kills machine 0 and names machine 1 the primary.
 */
async function successorLacksWrite(bench: RuleBench): Promise<void> {
  const client = await bench.client(0)
  bench.network.cut('n0', 'n1')
  if (!(await bench.write(client, 'k', 'v'))) throw new Error('two of three did not acknowledge')
  bench.die(0)
  bench.moveTo(1)
}

export const TAKEOVER_SCHEDULES: readonly Schedule[] = [
  schedule(
    'a new primary serves only after every in-sync replica has answered',
    ['takeover-hears-all'],
    { nodes: 5 },
    async (bench) => {
      bench.cut(1, 2)
      await successorLacksWrite(bench)
      await bench.time.advance(3000)
      return bench.serves(1) ? 'n1 serves without the acknowledged write' : undefined
    },
  ),
  schedule(
    'a new primary adopts the longest log among the replicas',
    ['takeover-longest-log'],
    {},
    async (bench) => {
      await successorLacksWrite(bench)
      const next = bench.primaryOf()
      await bench.waitFor(() => bench.serves(next))
      const found = await bench.read(next, 'k')
      return found === 'v' ? undefined : `the acknowledged write is gone: ${found}`
    },
  ),
  schedule(
    'a follower that has answered a new primary ignores the old primary',
    ['adopt-before-answer'],
    {},
    async (bench) => {
      const client = await bench.client(0)
      await bench.write(client, 'k', 'v', { durability: 3 })
      bench.register.reaches = (host) => host.name === 'n2'
      bench.moveTo(2)
      await bench.waitFor(() => bench.serves(2))
      return (await bench.write(client, 'k', 'w'))
        ? 'the old primary had a write acknowledged that the new one lacks'
        : undefined
    },
  ),
  schedule(
    'a follower refuses a log record from an older epoch',
    ['backup-epoch-fence'],
    {},
    async (bench) => {
      const client = await bench.client(0)
      await bench.write(client, 'k', 'v', { durability: 3 })
      await bench.time.advance(300)
      // Delay the records from machine 0 to machine 2, so that they arrive after machine 1 has taken over and machine 2
      // has become its follower.
      bench.cut(0, 1)
      bench.network.delay('n0', 'n2', 2500)
      for (const value of ['x', 'y', 'z']) void client.set('k', text(value), { timeoutMs: 5000 })
      await bench.time.advance(20)
      bench.holdDead(0)
      bench.moveTo(1)
      await bench.waitFor(() => bench.serves(1))
      await bench.time.advance(3000)
      const next = await bench.client(1)
      if (!(await bench.write(next, 'k', 'w'))) return undefined
      bench.crash(0)
      bench.die(1)
      await bench.waitFor(() => bench.serves(2))
      const found = await bench.read(2, 'k')
      return found === 'w' ? undefined : `the acknowledged write is gone: ${found}`
    },
  ),
  schedule('an applied write is not reported as refused', ['applied-is-unknown'], {}, async (bench) => {
    const client = await bench.client(0)
    bench.cut(0, 1)
    bench.cut(0, 2)
    const waiting = client.set('k', text('v'))
    await bench.time.advance(20)
    bench.moveTo(1)
    await bench.time.advance(100)
    bench.network.healAll()
    const outcome = setResultOf(await bench.run(waiting))
    await bench.waitFor(() => bench.serves(1))
    // The write survives the takeover, because the old primary had the longest log. The client must therefore get
    // OUTCOME_UNKNOWN rather than a refusal.
    const found = await bench.read(1, 'k')
    return outcome === 'OUTCOME_UNKNOWN' ? undefined : `the write ended ${outcome}, and a read shows ${found}`
  }),
]
