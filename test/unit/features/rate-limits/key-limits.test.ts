/** Tests the storage formats for the rate limits on one key. */

import { expect, it } from 'vitest'
import { KeyLimits } from '../../../../src/features/rate-limits/key-limits.ts'
import { ByteWriter } from '../../../../src/kernel/bytes.ts'

const NOW_MS = 1024
const HOURLY = { algorithm: 0, limit: 5, windowMs: 3_600_000, cost: 1, blockMs: 0 }
/** The state of a fixed window after two calls at `NOW_MS`, in the format used below feature level 7. */
const SINGLE_LIMIT_HEX = `01006c7200${'00'.repeat(17)}000000000000904002`
/** The same state in the format for several limits, which also stores the length of the window. */
const MULTI_LIMIT_HEX = `01006c72ff80dddb011f${SINGLE_LIMIT_HEX}`

function hexOf(limits: KeyLimits): string {
  const w = new ByteWriter(64)
  limits.write(w)
  return Buffer.from(w.toBytes()).toString('hex')
}

it.each([SINGLE_LIMIT_HEX, MULTI_LIMIT_HEX])(
  'the stored rate-limit state %s is read correctly, and is written in the format for several limits',
  (hex) => {
    const limits = KeyLimits.read(Buffer.from(hex, 'hex'), HOURLY.windowMs)
    expect(limits.decide({ ...HOURLY, cost: 0 }, NOW_MS).remaining).toBe(3)
    expect(hexOf(limits)).toBe(MULTI_LIMIT_HEX)
  },
)

it('a truncated rate-limit state is refused with WRONG_TYPE', () => {
  const cut = Buffer.from(MULTI_LIMIT_HEX.slice(0, -2), 'hex')
  expect(() => KeyLimits.read(cut, 1)).toThrow(expect.objectContaining({ code: 'WRONG_TYPE' }))
})
