/** Tests how keys are encoded as bytes, and how they are mapped to partitions. */

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { xxh32 } from '../../../src/kernel/hash.ts'
import { encodeKey, partitionOf } from '../../../src/kernel/key.ts'

const utf8 = new TextEncoder()

function encoded(key: string): Uint8Array | undefined {
  const target = new Uint8Array(key.length * 3 + 4)
  const bytes = encodeKey(key, target, 2)
  return bytes < 0 ? undefined : target.slice(2, 2 + bytes)
}

function partition(key: string, partitions = 65_536, region = 1): number {
  const bytes = utf8.encode(key)
  return partitionOf(bytes, 0, bytes.length, region, partitions)
}

describe('a key', () => {
  it('is encoded as UTF-8', async () => {
    await fc.assert(
      fc.property(fc.string({ unit: 'grapheme' }), (key) => {
        expect(encoded(key)).toEqual(utf8.encode(key))
      }),
      { numRuns: 1000 },
    )
  })

  it.each([
    '\u0000',
    '\u007f',
    '\u0080',
    '\u07ff',
    '\u0800',
    '\ud7ff',
    '\ue000',
    '\uffff',
    '\u{10000}',
    '\u{10ffff}',
  ])('is encoded correctly at the boundary code point %j', (key) => {
    expect(encoded(key)).toEqual(utf8.encode(key))
  })

  it.each([
    ['a high surrogate at the end', 'a\ud800'],
    ['a high surrogate before a letter', '\ud800a'],
    ['a low surrogate', 'a\udc00b'],
    ['two high surrogates', '\ud800\ud800\udc00'],
    ['surrogates in the wrong order', '\udc00\ud800'],
  ])('is refused if it has %s', (_, key) => {
    expect(encoded(key)).toBeUndefined()
  })

  it('is refused if and only if it is not well-formed Unicode', async () => {
    await fc.assert(
      fc.property(fc.array(fc.integer({ min: 0xd700, max: 0xe0ff }), { maxLength: 8 }), (units) => {
        const key = String.fromCharCode(...units)
        expect(encoded(key) !== undefined).toBe(key.isWellFormed())
      }),
      { numRuns: 2000 },
    )
  })
})

describe('the partition of a key', () => {
  it('is computed from the whole key if there is no hashtag', async () => {
    await fc.assert(
      fc.property(
        fc.string().filter((key) => !key.includes('{')),
        fc.nat(1000),
        (key, region) => {
          const bytes = utf8.encode(key)
          expect(partition(key, 1024, region)).toBe(xxh32(bytes, 0, bytes.length, region) % 1024)
        },
      ),
    )
  })

  // The examples of Redis Cluster's specification, "Hash tags".
  it.each([
    ['{user1000}.following', 'user1000'],
    ['{user1000}.followers', 'user1000'],
    ['foo{{bar}}zap', '{bar'],
    ['foo{bar}{zap}', 'bar'],
    ['a{b}c', 'b'],
  ])('the key %s is partitioned by its hashtag %s', (key, hashtag) => {
    expect(partition(key)).toBe(partition(hashtag))
  })

  it.each([['foo{}{bar}'], ['{}'], ['foo{bar'], ['foo}bar{'], ['}a{']])(
    'the key %s has no valid hashtag, so the whole key is hashed',
    (key) => {
      const bytes = utf8.encode(key)
      expect(partition(key)).toBe(xxh32(bytes, 0, bytes.length, 1) % 65_536)
    },
  )

  it('depends only on the given byte range', () => {
    const bytes = utf8.encode('{x}{a}{y}')
    expect(partitionOf(bytes, 3, 6, 1, 65_536)).toBe(partition('a'))
  })

  it('the hash depends on the region, and spreads keys evenly over the partitions', () => {
    expect(partition('a', 65_536, 1)).not.toBe(partition('a', 65_536, 2))
    const counts = new Array<number>(16).fill(0)
    for (let i = 0; i < 16_000; i++) {
      const p = partition(`user:${i}`, 16)
      counts[p] = (counts[p] ?? 0) + 1
    }
    // Each partition should get about 1,000 keys. The tolerance of 184 is about six standard deviations.
    expect(Math.min(...counts)).toBeGreaterThan(816)
    expect(Math.max(...counts)).toBeLessThan(1184)
  })
})
