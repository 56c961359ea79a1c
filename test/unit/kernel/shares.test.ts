import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { callerOf, Shares } from '../../../src/kernel/memory/shares.ts'

describe('a quota that callers share', () => {
  it('keeps a reserve for other callers when one caller has used up the regular quota', () => {
    const shares = new Shares(100)
    let taken = 0
    while (shares.take('greedy')) taken++
    expect(taken).toBe(100)
    const others = Array.from({ length: 25 }, (_, i) => shares.take(`other-${i}`))
    expect(others.every((isTaken) => isTaken)).toBe(true)
    expect(shares.take('one more')).toBe(false)
    shares.add('greedy', -1)
    expect(shares.take('greedy')).toBe(false)
    expect(shares.take('one more')).toBe(true)
  })

  it("tracks each caller's usage correctly through any sequence of takes and releases", async () => {
    const steps = fc.array(fc.record({ caller: fc.nat(4), amount: fc.integer({ min: -3, max: 9 }) }))
    await fc.assert(
      fc.property(steps, fc.integer({ min: 1, max: 64 }), (list, max) => {
        const shares = new Shares(max)
        const held = new Map<string, number>()
        for (const { caller: number, amount } of list) {
          const caller = `c${number}`
          const had = held.get(caller) ?? 0
          const change = Math.max(amount, -had)
          if (change <= 0) shares.add(caller, change)
          const isTaken = change <= 0 || shares.take(caller, change)
          if (isTaken) held.set(caller, had + change)
          expect(shares.of(caller)).toBe(held.get(caller) ?? 0)
          const used = [...held.values()].reduce((sum, one) => sum + one, 0)
          expect(shares.used).toBe(used)
          expect(used).toBeLessThanOrEqual(Math.max(max * 1.25, max))
          if (!isTaken) expect(used + change).toBeGreaterThan(max)
        }
      }),
    )
  })

  it.each([
    ['127.0.0.1:4000', '127.0.0.1'],
    ['::ffff:10.0.0.7:4000', '10.0.0.7'],
    ['::1:4000', '0:0:0:0::/64'],
    ['2001:db8:1:2:3:4:5:6:4000', '2001:db8:1:2::/64'],
    ['2001:db8:1:2::9:4000', '2001:db8:1:2::/64'],
    ['[2001:db8::9]:4000', '2001:db8:0:0::/64'],
    ['fe80::1%eth0:4000', 'fe80:0:0:0::/64'],
    ['driver', 'driver'],
  ])('counts the address %s as the caller %s', (address, caller) => {
    expect(callerOf(address)).toBe(caller)
  })
})
