import { expect, it } from 'vitest'
import { LinkRate } from '../../harness/network/link-rate.ts'

it('a rate-limited link is busy while it transmits, and cannot save up bandwidth while idle', () => {
  const link = new LinkRate(1_000_000)
  expect(link.spend(64_000, 100)).toBe(64)
  // A second connection sends while the link is still busy.
  expect(link.spend(36_000, 110)).toBe(90)
  expect(link.spend(1000, 10_000)).toBe(1)
})
