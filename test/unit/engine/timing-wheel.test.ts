import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { EntryTable } from '../../../src/engine/entry-table.ts'
import { TimingWheel } from '../../../src/engine/timing-wheel.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { sized } from '../../support/runner/test-size.ts'

/** Creates a timing wheel with one entry for each expiry time. The entries have no keys or values. */
function wheelWith(timesMs: readonly number[]): { wheel: TimingWheel; table: EntryTable; entries: number[] } {
  const table = new EntryTable(new MemoryAccount(2 ** 30))
  const wheel = new TimingWheel(table)
  const entries = timesMs.map((timeMs) => add(table, wheel, timeMs))
  return { wheel, table, entries }
}

function add(table: EntryTable, wheel: TimingWheel, timeMs: number): number {
  table.reserve()
  const e = table.add(0, 0)
  table.reserveExpiry(e)
  table.setExpiresAtMs(e, timeMs)
  wheel.schedule(e)
  return e
}

function advance(wheel: TimingWheel, nowMs: number, limit = 1e9): number[] {
  const due: number[] = []
  wheel.advance(nowMs, limit, (e) => due.push(e))
  return due
}

describe('TimingWheel', () => {
  it('reports an entry as due at its exact millisecond, not before', () => {
    for (const timeMs of [
      1,
      255,
      256,
      257,
      65_535,
      65_536,
      2 ** 24,
      2 ** 32,
      2 ** 40 + 12_345,
      2 ** 48 - 1,
    ]) {
      const { wheel, entries } = wheelWith([timeMs])
      expect(advance(wheel, timeMs - 1)).toEqual([])
      expect(advance(wheel, timeMs)).toEqual(entries)
      expect(wheel.count).toBe(0)
    }
  })

  it('reports entries in order of expiry, however far the time jumps', async () => {
    const boundary = fc.tuple(fc.nat(5), fc.nat(255)).map(([level, byte]) => 256 ** level * byte)
    const time = fc.oneof(
      boundary,
      fc.nat(1000),
      fc.nat(100_000),
      fc.nat(2 ** 31 - 1),
      fc.maxSafeNat().map((x) => x % 2 ** 44),
    )
    await fc.assert(
      fc.property(fc.array(time, { maxLength: 60 }), fc.array(time, { maxLength: 20 }), (times, stops) => {
        const { wheel, table } = wheelWith(times)
        const waiting = [...times].sort((a, b) => a - b)
        for (const stop of stops.sort((a, b) => a - b)) {
          const due = advance(wheel, stop).map((e) => table.expiresAtMs(e))
          expect(due).toEqual(waiting.splice(0, waiting.filter((timeMs) => timeMs <= stop).length))
        }
        expect(wheel.count).toBe(waiting.length)
      }),
      { numRuns: sized(100, 500) },
    )
  })

  it('reports an entry at once if it was already due when it was scheduled', () => {
    const { wheel, table } = wheelWith([])
    advance(wheel, 10_000)
    const early = add(table, wheel, 5000)
    const now = add(table, wheel, 10_000)
    expect(wheel.isBehind(10_000)).toBe(true)
    expect(advance(wheel, 10_000).sort()).toEqual([early, now])
    expect(wheel.isBehind(10_000)).toBe(false)
  })

  it('is not behind for an entry that is due within the present tick, so that its caller does not spin', () => {
    const { wheel, table } = wheelWith([])
    advance(wheel, 10_000.5)
    const entry = add(table, wheel, 10_001)
    expect(wheel.isBehind(10_000.5)).toBe(false)
    expect(advance(wheel, 10_001)).toEqual([entry])
  })

  it('does a limited amount of work per call, and continues in later calls', () => {
    const { wheel } = wheelWith(Array.from({ length: 5000 }, () => 1_800_000_000_000))
    const seen = new Set<number>()
    let calls = 0
    while (wheel.isBehind(1_800_000_000_000)) {
      const due = advance(wheel, 1_800_000_000_000, 100)
      expect(due.length).toBeLessThanOrEqual(100)
      for (const e of due) seen.add(e)
      calls++
    }
    expect(seen.size).toBe(5000)
    // Reporting the entries takes 50 calls. The other calls move the entries down five levels, at 656 moves per call.
    expect(calls).toBeLessThan(100)
  })

  it('accepts new entries while it is paused in the middle of moving entries to a lower level', () => {
    const { wheel, table } = wheelWith(Array.from({ length: 2000 }, (_, i) => 70_000 + i))
    advance(wheel, 65_536, 1)
    const late = add(table, wheel, 65_537)
    const soon = add(table, wheel, 71_000)
    const due: number[] = []
    while (wheel.isBehind(80_000)) due.push(...advance(wheel, 80_000, 10))
    expect(due[0]).toBe(late)
    expect(due).toContain(soon)
    expect(due.length).toBe(2002)
    const times = due.map((e) => table.expiresAtMs(e))
    expect(times).toEqual([...times].sort((a, b) => a - b))
  })

  it('does not report a cancelled entry, even if it is cancelled by the callback for another entry', () => {
    const { wheel, entries } = wheelWith([10, 10, 10, 500])
    const [a, b, c, d] = entries as [number, number, number, number]
    wheel.cancel(d)
    const due: number[] = []
    wheel.advance(1000, 10, (e) => {
      due.push(e)
      wheel.cancel(a)
      wheel.cancel(b)
    })
    expect(due).toEqual([c])
    expect(wheel.count).toBe(0)
  })

  it('reports no entry early when the clock is set back', () => {
    const { wheel, table } = wheelWith([])
    advance(wheel, 10_000)
    const e = add(table, wheel, 9000)
    expect(advance(wheel, 8000)).toEqual([])
    expect(advance(wheel, 9000)).toEqual([e])
  })
})
