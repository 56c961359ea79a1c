/**
 * A primary copies a partition to a new replica (learner) one key range at a time, and transfers each large value
 * separately. These tests check that each transfer ends exactly once, and only when the value is no longer needed for
 * the copy.
 */

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { Engine, type LargeValue } from '../../../src/engine/engine.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { WorkScheduler } from '../../../src/kernel/timing/work-scheduler.ts'
import { RangeStages } from '../../../src/replication/catch-up/range-stages.ts'
import { LargeValueSender } from '../../../src/replication/large-values/large-value-sender.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { sized } from '../../support/runner/test-size.ts'

const MIB = 1024 * 1024
const VALUE_BYTES = MIB
const LEARNER = 1
const NONE: ReadonlySet<LargeValue> = new Set()

let engine: Engine
let outbox: LargeValueSender
let stages: RangeStages

beforeEach(() => {
  const time = new VirtualTime()
  engine = new Engine({ hashKey: { low: 1, high: 2 }, memory: new MemoryAccount(64 * MIB) })
  outbox = new LargeValueSender(4 * MIB, new WorkScheduler(time, time), () => {})
  stages = new RangeStages(outbox, LEARNER)
})

afterEach(() => {
  stages.endAll()
  outbox.close()
  expect(engine.stats.largeBytes).toBe(0)
})

/** Begins copying a key range that contains `count` large values. */
function begin(count: number, settled: () => void = () => {}): readonly LargeValue[] {
  const values = Array.from({ length: count }, () => {
    const value = engine.newLargeValue(VALUE_BYTES)
    value.append(new Uint8Array(VALUE_BYTES))
    return value
  })
  stages.begin(99, values, NONE, settled)
  for (const value of values) value.release()
  return values
}

/** Simulates the learner's confirmation that it has received these values. */
function confirmReceived(values: readonly LargeValue[]): void {
  for (const value of values) {
    const stageId = stages.range?.stages.get(value)
    if (stageId !== undefined) outbox.onPeerAnswer(LEARNER, stageId, true)
  }
}

describe('copying a key range with large values to a new replica', () => {
  it('the primary sends the key range only after the replica has confirmed each large value', () => {
    let notified = 0
    const values = begin(3, () => notified++)
    expect([stages.waitingBytes / VALUE_BYTES, notified]).toEqual([3, 0])
    confirmReceived(values.slice(0, 2))
    expect([stages.waitingBytes / VALUE_BYTES, notified]).toEqual([1, 2])
    confirmReceived(values)
    expect([stages.waitingBytes / VALUE_BYTES, stages.range?.failed, notified]).toEqual([0, false, 3])
  })

  it('the primary releases the values only after the replica has applied the key range', () => {
    confirmReceived(begin(2))
    stages.onRangeSent(1)
    expect(stages.range).toBeUndefined()
    stages.onRangeApplied(2)
    expect(outbox.stageCount).toBe(2)
    stages.onRangeApplied(1)
    expect(outbox.stageCount).toBe(0)
  })

  it('the primary releases the values if it abandons the key range for another', () => {
    begin(2)
    begin(1)
    expect([outbox.stageCount, stages.waitingBytes / VALUE_BYTES]).toEqual([1, 1])
  })

  it('fails if the replica has no room for a value', () => {
    let notified = 0
    const values = begin(2, () => notified++)
    const stageId = stages.range?.stages.get(values[0] as LargeValue)
    outbox.onPeerAnswer(LEARNER, stageId as number, false)
    expect([stages.range?.failed, stages.waitingBytes / VALUE_BYTES, notified]).toEqual([true, 1, 1])
  })

  it('fails if the values would exceed the limit on bytes in flight', () => {
    begin(6)
    expect([stages.range?.failed, stages.waitingBytes / VALUE_BYTES, outbox.stageCount]).toEqual([true, 4, 4])
  })

  it.each(Array.from({ length: sized(5, 20) }, (_, seed) => seed))(
    'no value is leaked or released early in a random run (seed %i)',
    (seed) => {
      const random = new SeededRandom(seed)
      let number = 0
      let waiting: readonly LargeValue[] = []
      /** Maps the number of each sent key range to how many large values were transferred for that range. */
      const sent = new Map<number, number>()
      for (let step = 0; step < 600; step++) {
        const dice = uniform(random)
        if (dice < 0.2) waiting = begin(integerBetween(random, 0, 3))
        else if (dice < 0.5) confirmReceived(waiting.slice(0, integerBetween(random, 1, 3)))
        else if (dice < 0.75 && stages.range?.waitingBytes === 0 && !stages.range.failed) {
          sent.set(++number, stages.range.stages.size)
          stages.onRangeSent(number)
        } else if (dice < 0.98) {
          const oldest = sent.keys().next().value
          if (oldest === undefined) continue
          stages.onRangeApplied(oldest)
          sent.delete(oldest)
        } else {
          stages.endAll()
          sent.clear()
        }
        const named = [...sent.values()].reduce((sum, one) => sum + one, 0)
        expect(outbox.stageCount).toBe(named + (stages.range?.stages.size ?? 0))
      }
      expect(number).toBeGreaterThan(3)
    },
  )
})
