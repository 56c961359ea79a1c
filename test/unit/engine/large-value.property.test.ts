import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { type LargeValue, LargeValues } from '../../../src/engine/large-value.ts'
import { SegmentPool } from '../../../src/engine/segment-pool.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { sized } from '../../support/runner/test-size.ts'

const SEGMENT_BYTES = 128 * 1024
const LIMIT_BYTES = 16 * 1024 * 1024
const SLOTS = 40
const PATTERN = Buffer.from(Array.from({ length: 300_000 }, (_, i) => (i * 7 + (i >> 8) + (i >> 13)) & 0xff))

const step = fc.record({
  kind: fc.constantFrom('store', 'store', 'remove', 'read', 'compact', 'compact'),
  slot: fc.nat(SLOTS - 1),
  bytes: fc.integer({ min: 65_537, max: 200_000 }),
})

it('compaction leaves large values and their open views intact, and leaves few free blocks', async () => {
  await fc.assert(
    fc.property(fc.array(step, { minLength: 50, maxLength: 200 }), (steps) => {
      const values = new LargeValues(new SegmentPool(new MemoryAccount(LIMIT_BYTES), SEGMENT_BYTES))
      const stored: (LargeValue | undefined)[] = []
      const positions: number[] = []
      const contents = new Map<LargeValue, Buffer>()
      const readers: { value: LargeValue; views: Uint8Array[] }[] = []
      const store = (slot: number, bytes: number): void => {
        const value = values.create(bytes)
        const content = PATTERN.subarray(contents.size, contents.size + bytes)
        value.append(content)
        contents.set(value, content)
        stored[slot] = value
        positions[slot] = values.store(value)
      }
      const remove = (slot: number): void => {
        if (stored[slot] !== undefined) values.release(positions[slot] as number)
        stored[slot] = undefined
      }
      for (let slot = 0; slot < SLOTS; slot++) store(slot, 100_000)
      for (const { kind, slot, bytes } of steps) {
        const value = stored[slot]
        if (kind === 'compact') values.compact(bytes)
        else if (kind !== 'read') {
          remove(slot)
          if (kind === 'store') store(slot, bytes)
        } else if (value !== undefined && readers.length < 5)
          readers.push({ value: value.retain(), views: value.views(0, value.length) })
      }
      const compactAll = (): void => {
        for (let pass = 0; pass < 3; pass++) while (values.compact(64 * 1024));
      }
      for (let slot = 0; slot < SLOTS; slot += 2) remove(slot)
      compactAll()
      for (const { value, views } of readers) {
        expect(Buffer.concat(views).equals(contents.get(value) as Buffer)).toBe(true)
        value.release()
      }
      compactAll()
      expect(values.reusableBytes).toBeLessThanOrEqual(LIMIT_BYTES / 32)
      for (const value of stored) {
        if (value === undefined) continue
        expect(value.equals(contents.get(value) as Buffer, 0, value.length)).toBe(true)
        value.release()
      }
      expect([values.heldBytes, values.reusableBytes]).toEqual([0, 0])
    }),
    { numRuns: sized(8, 200) },
  )
})
