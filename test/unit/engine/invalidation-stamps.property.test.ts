/**
 * Tests the tables that store the logical time at which each tag was invalidated. The reference model is a plain list
 * of all invalidations.
 */

import { describe, expect, it } from 'vitest'
import { Freshness } from '../../../src/engine/freshness.ts'
import { InvalidationStamps, WHOLE_TABLE } from '../../../src/engine/invalidation-stamps.ts'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { sized } from '../../support/runner/test-size.ts'

const KEY = Buffer.from('product:1')

const newTable = (memory = new MemoryAccount(2 ** 30)): InvalidationStamps =>
  new InvalidationStamps({ low: 1, high: 2 }, memory)

function copy(from: InvalidationStamps, to: InvalidationStamps, since: number, nowMs = 0): void {
  for (const section of from.sections(since, () => nowMs)) to.merge(new ByteReader(section), nowMs)
}

function freshness(table: InvalidationStamps, hash: number, stamp: number, nowMs = 0, key = KEY): Freshness {
  return table.freshness(hash, stamp, key, 0, key.length, nowMs)
}

describe('synchronizing tables of tag invalidations', () => {
  const seeds = Array.from({ length: sized(2, 200) }, (_, i) => i + 1)

  it.each(seeds)(
    'loses no invalidation, and causes false positives only if a hash bucket overflows (seed %i)',
    (seed) => {
      const random = new SeededRandom(seed)
      const pick = <T>(list: readonly T[]): T => list[integerBetween(random, 0, list.length - 1)] as T
      // With an even seed, all tag hashes fall into one bucket.
      const isCrowded = seed % 2 === 0
      const hashes = Array.from({ length: 40 }, () => random.uint32() >>> (isCrowded ? 14 : 0))
      const nodes = [0, 1, 2].map(() => ({
        table: newTable(),
        sent: [0, 0, 0],
        known: new Set<{ hash: number; mark: number; endMs: number }>(),
      }))
      for (let nowMs = 0; nowMs < sized(200, 400); nowMs++) {
        const node = pick(nodes)
        if (integerBetween(random, 0, 2) > 0) {
          const [hash, staleMs] = [pick(hashes), pick([0, 0, 20, 10_000])]
          node.table.stampTags([hash], staleMs, nowMs)
          node.known.add({ hash, mark: node.table.highest, endMs: nowMs + staleMs })
        } else {
          const to = pick(nodes.filter((other) => other !== node))
          const at = nodes.indexOf(to)
          copy(node.table, to.table, pick([node.sent[at] ?? 0, WHOLE_TABLE]), nowMs)
          node.sent[at] = node.table.changes
          for (const one of node.known) to.known.add(one)
        }
        for (const { table, known } of nodes) {
          const [hash, stamp] = [pick(hashes), integerBetween(random, 0, table.highest)]
          const later = [...known].filter((one) => one.hash === hash && one.mark > stamp)
          const least = Math.max(
            0,
            ...later.map(({ endMs }) => (endMs <= nowMs ? Freshness.gone : Freshness.stale)),
          )
          const found = freshness(table, hash, stamp, nowMs)
          expect(found).toBeGreaterThanOrEqual(least)
          if (!isCrowded && least === Freshness.fresh) expect(found).toBe(Freshness.fresh)
        }
      }
    },
  )
})

it('a table with 140,000 invalidated tags stays within 7.2 MiB and has under 1 % false positives', () => {
  const memory = new MemoryAccount(2 ** 30)
  const [table, far] = [newTable(memory), newTable()]
  const random = new SeededRandom(1)
  const hashes = Array.from({ length: 140_000 }, () => random.uint32())
  for (const hash of hashes) table.stampTags([hash], 0, 0)
  expect(memory.totalBytes).toBe(table.bytes)
  expect(table.bytes).toBeLessThan(7.2 * 2 ** 20)
  // Brings `far` up to date. This must work although `far` has missed more changes than `table` keeps in its change
  // history.
  copy(table, far, 0)
  for (const one of [table, far]) {
    expect(hashes.every((hash, i) => freshness(one, hash, i) === Freshness.gone)).toBe(true)
    const others = Array.from({ length: 10_000 }, () => freshness(one, random.uint32(), 0))
    expect(others.filter((found) => found !== Freshness.fresh).length).toBeLessThan(100)
  }
})

it('a tag invalidation for specific keys and prefixes affects no other keys', () => {
  const [table, other] = [newTable(), newTable()]
  const scopes = [
    { bytes: Buffer.from('product:'), isPrefix: true },
    { bytes: Buffer.from('menu'), isPrefix: false },
  ]
  table.stampTags([7], 0, 0, scopes)
  copy(table, other, 0)
  const keys = ['product:1', 'product:', 'menu', 'product', 'menu:1', 'men', 'page:1']
  expect(keys.filter((key) => freshness(other, 7, 0, 0, Buffer.from(key)) === Freshness.gone)).toEqual(
    keys.slice(0, 3),
  )
})

it('restoring saved tag invalidations shortens their stale-read period by the elapsed time', () => {
  const [table, restarted] = [newTable(), newTable()]
  table.stampTags([7], 1000, 5000)
  for (const section of table.sections(WHOLE_TABLE, () => 5100))
    restarted.merge(new ByteReader(section), 0, 600)
  expect([299, 300].map((nowMs) => freshness(restarted, 7, 0, nowMs))).toEqual([
    Freshness.stale,
    Freshness.gone,
  ])
})
