import { expect, it } from 'vitest'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { fairShares } from '../../../src/replication/memory/fair-shares.ts'

it('`fairShares` divides scarce memory among primaries in proportion to their partition counts', () => {
  const random = new SeededRandom(1)
  const between = (min: number, max: number): number => integerBetween(random, min, max)
  for (let run = 0; run < 500; run++) {
    const claims = Array.from({ length: between(1, 7) }, () => ({
      partitions: between(1, 300),
      bytes: between(0, 3) * between(0, 1e8),
    }))
    const roomBytes = between(0, 6e8)
    const shares = fairShares(claims, roomBytes)
    const all = claims.map((claim, i) => ({ ...claim, share: shares[i] as number }))
    const freeBytes = roomBytes - all.reduce((sum, { bytes }) => sum + bytes, 0)
    if (freeBytes >= 0) {
      for (const { bytes, share } of all)
        expect(share, `run ${run}`).toBeGreaterThanOrEqual(bytes + freeBytes)
      continue
    }
    const keptBytes = all.reduce((sum, { bytes, share }) => sum + Math.min(bytes, share), 0)
    expect(Math.abs(keptBytes - roomBytes), `run ${run}`).toBeLessThanOrEqual(all.length)
    const levels = all.map(({ share, partitions }) => share / partitions)
    expect(Math.max(...levels) - Math.min(...levels), `run ${run}`).toBeLessThanOrEqual(1)
  }
})
