import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { every } from '../../../src/kernel/scheduler.ts'
import { StreamSlice } from '../../../src/kernel/timing/stream-slice.ts'
import {
  CAN_WAIT,
  SLICE_MS,
  UNHURRIED,
  URGENT,
  WorkScheduler,
} from '../../../src/kernel/timing/work-scheduler.ts'
import { WORK_KINDS } from '../../../src/kernel/timing/work-times.ts'
import { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { SimulatedCpu } from '../../support/clusters/simulated-cpu.ts'

const STEP_MS = 0.1
const RUN_MS = 400

/** Runs one endless task for each urgency. Calls arrive every 50 ms or each millisecond, or take 4 ms of every turn. */
async function run(urgencies: readonly number[], calls: 'none' | 'rare' | 'few' | 'saturating') {
  const time = new VirtualTime()
  const host = new SimulatedHost('node', time)
  const cpu = new SimulatedCpu(host, time)
  const work = new WorkScheduler(host, host)
  const shares = urgencies.map(() => 0)
  let longestWaitMs = 0
  const call = (sentMs: number): void => {
    longestWaitMs = Math.max(longestWaitMs, host.monotonicMs() - sentMs)
    work.recordCall(host.monotonicMs(), true)
    if (calls !== 'saturating') return
    cpu.spend(4)
    host.nextTurn(() => call(host.monotonicMs()))
  }
  if (calls !== 'none') call(0)
  if (calls === 'few' || calls === 'rare')
    every(time, calls === 'few' ? 1 : 50, () => host.receive(call.bind(undefined, time.monotonicMs())))
  for (const [i, urgency] of urgencies.entries()) {
    const step = (): boolean => {
      cpu.spend(STEP_MS)
      shares[i] = (shares[i] ?? 0) + STEP_MS / RUN_MS
      return true
    }
    work.task(WORK_KINDS[i] ?? 'gc', step, () => urgency).wake()
  }
  await time.advance(RUN_MS)
  return { shares, longestWaitMs }
}

it.for([UNHURRIED, CAN_WAIT, URGENT])(
  'work of urgency %d gets that share beside calls, and all time without them',
  async (urgency) => {
    expect((await run([urgency], 'few')).shares[0]).toBeCloseTo(urgency, 1)
    expect((await run([urgency], 'none')).shares[0]).toBeCloseTo(1, 1)
  },
)

it.for([UNHURRIED, CAN_WAIT])(
  'work of urgency %d gets nearly all time beside 20 calls a second, which still wait for one short slice at most',
  async (urgency) => {
    const { shares, longestWaitMs } = await run([urgency], 'rare')
    expect(shares[0]).toBeGreaterThan(0.85)
    expect(longestWaitMs).toBeLessThanOrEqual(SLICE_MS + STEP_MS)
  },
)

it('keeps a minimum share for work on a saturated node, and half of the time for urgent work', async () => {
  expect((await run([CAN_WAIT], 'saturating')).shares[0]).toBeGreaterThan(0.1)
  expect((await run([URGENT], 'saturating')).shares[0]).toBeGreaterThan(0.45)
})

it('lets a call wait for one slice at most and starves no task, whatever work there is', async () => {
  const mixes = fc.array(fc.constantFrom(UNHURRIED, CAN_WAIT, 0.7, URGENT), { minLength: 1, maxLength: 6 })
  const property = fc.property(mixes, async (urgencies) => {
    const { shares, longestWaitMs } = await run(urgencies, 'few')
    expect(longestWaitMs).toBeLessThanOrEqual(SLICE_MS + STEP_MS)
    expect(Math.min(...shares)).toBeGreaterThan(0.004)
  })
  await fc.assert(property, { numRuns: 20, seed: 1 })
})

it('does not let unhurried work slow down other work', async () => {
  expect((await run([CAN_WAIT, UNHURRIED], 'few')).shares[0]).toBeGreaterThan(CAN_WAIT / 2)
})

/** Starts a node with streams of peers, whose frames never end and follow the step that resumes them. */
function startFollower(peers: number, frameMs: number) {
  const time = new VirtualTime()
  const host = new SimulatedHost('node', time)
  const cpu = new SimulatedCpu(host, time)
  const work = new WorkScheduler(host, host)
  const applied = { ms: 0, longestMs: 0 }
  for (let peer = 0; peer < peers; peer++) {
    const receive = (): void => {
      const startMs = host.monotonicMs()
      slice.begin(startMs)
      while (!slice.isOver) {
        cpu.spend(frameMs)
        slice.check(0)
      }
      applied.ms += host.monotonicMs() - startMs
      applied.longestMs = Math.max(applied.longestMs, host.monotonicMs() - startMs)
    }
    const slice: StreamSlice = new StreamSlice(work, 'replication', () => host.endOfTurn(receive), {
      isPeer: true,
    })
    host.nextTurn(receive)
  }
  return { time, host, cpu, work, applied }
}

it.for([0.3, 2, 8])(
  'a stream whose frames of %d ms follow its step leaves half of the time to calls',
  async (frameMs) => {
    const { time, host, cpu, work } = startFollower(1, frameMs)
    let callsMs = 0
    const call = (): boolean => {
      work.recordCall(host.monotonicMs(), true)
      cpu.spend(STEP_MS)
      callsMs += STEP_MS
      return true
    }
    work.task('scan', call, () => URGENT).wake()
    await time.advance(RUN_MS)
    expect(callsMs / RUN_MS).toBeCloseTo(0.5, 1)
  },
)

it.for([1, 2, 4])(
  'the streams of %d peers get half of the time of a node that calls saturate',
  async (peers) => {
    const { time, host, cpu, work, applied } = startFollower(peers, STEP_MS)
    const call = (): void => {
      work.recordCall(host.monotonicMs(), true)
      cpu.spend(4)
      host.nextTurn(call)
    }
    call()
    await time.advance(RUN_MS)
    expect(applied.ms / RUN_MS).toBeGreaterThan(0.45)
    expect(applied.longestMs).toBeLessThan(10)
  },
)

it("does not lengthen the slices of a peer's stream for the time that other peers take", async () => {
  const { time, host, work, applied } = startFollower(4, STEP_MS)
  work.recordCall(0, true)
  every(time, 1, () => work.recordCall(host.monotonicMs(), true))
  await time.advance(RUN_MS)
  expect(applied.longestMs).toBeLessThanOrEqual(SLICE_MS + STEP_MS)
})
