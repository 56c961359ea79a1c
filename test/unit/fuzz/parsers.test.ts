/**
 * Runs the fuzzer (`npm run fuzz`) for a few seconds with a fixed seed, and replays the inputs that revealed bugs
 * before.
 */

import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { parseClusterConfig } from '../../../src/config/load.ts'
import { TagInvalidations } from '../../../src/engine/tag-invalidations.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { countSteps, Fuzzer, problemOf } from '../../fuzz/fuzzer.ts'
import { bytesOfText, type Target } from '../../fuzz/target.ts'
import { TARGETS } from '../../fuzz/targets.ts'
import { sized } from '../../support/runner/test-size.ts'

const CASES = sized(50, 20_000)
const SEED = 20_240_101

let restore: () => void
beforeAll(() => {
  restore = countSteps()
})
afterAll(() => restore())

describe('fuzzing the parsers', () => {
  it('uses a unique name for each target', () => {
    expect(new Set(TARGETS.map(({ name }) => name)).size).toBe(TARGETS.length)
  })

  it.each(TARGETS.map((target) => [target.name, target] as const))(
    'the parser either accepts or cleanly refuses every input: %s',
    async (_, target) => {
      const fuzzer = await Fuzzer.of(target)
      for (let i = 0; i < CASES; i++) {
        const finding = await fuzzer.run(SEED + i)
        if (finding === undefined) continue
        const hex = Buffer.from(finding.input).toString('hex')
        throw new Error(
          `${finding.problem}\ninput: ${hex}\nagain: npm run fuzz -- --target '${target.name}' --seed ${finding.seed} --cases 1`,
        )
      }
      expect(fuzzer.counts.read).toBeGreaterThan(0)
    },
  )
})

function named(name: string): Target {
  const found = TARGETS.find((target) => target.name === name)
  if (found === undefined) throw new Error(`there is no target ${name}`)
  return found
}

describe('regressions found by the fuzzer', () => {
  it.each([
    ['values', 'ff'],
    ['values', '01c1'],
    ['values', '01c709ffffff00c03f000000c0'],
    ['LZ4', 'ffffffffffffffff7f'],
    ['topology changes', '0128020873657373696f6e730764656661756c742007010001011001'],
    // The first frame has an empty list of IP addresses, and the second an empty list of known ones.
    ['PEER_HELLO', '21010001000000000000000000000301050000'],
    ['PEER_HELLO', '21010001000000000000000000000301050001013100'],
  ])('the parser of %s handles the input %s', async (name, hex) => {
    expect(await problemOf(named(name), new Uint8Array(Buffer.from(hex, 'hex')))).toBeUndefined()
  })

  it('a snapshot manifest with invalid JSON or missing fields causes DATA_LOSS', async () => {
    const target = named('records of snapshots')
    for (const text of [
      '{"format":1',
      '{}',
      'null',
      '{"format":1,"id":"20240101T000000000-01020304"}',
      '[]',
    ]) {
      const body = bytesOfText(text)
      for (const kind of [4, 5]) {
        const record = new Uint8Array(10 + body.length)
        record[4] = kind
        new DataView(record.buffer).setUint32(6, body.length, true)
        record.set(body, 10)
        const sealed = target.seal?.(record) as Uint8Array
        expect(() => target.read(sealed)).toThrow(expect.objectContaining({ code: 'DATA_LOSS' }))
      }
    }
  })

  it('the invalidation of a tag whose hash is 0 survives serialization', () => {
    const tags = new TagInvalidations()
    const pending = { regionId: 1, tag: Uint8Array.of(1), sequence: 1, timeMs: 500, graceMaxMs: 0 }
    for (let i = 0; i < 3; i++) tags.add(pending, 0, 1)
    tags.add({ ...pending, timeMs: 900 }, 12, 1)
    const w = new ByteWriter(64)
    tags.write(w)
    const again = TagInvalidations.read(new ByteReader(w.toBytes()))
    expect([
      again.invalidatedMs(0, false, 1000),
      again.invalidatedMs(12, false, 1000),
      again.invalidatedMs(13, false, 1000),
    ]).toEqual([500, 900, 0])
  })

  it('a cluster.yaml with thousands of mistakes or nesting levels is refused', () => {
    const surroundings = { variables: {}, home: '/', memoryBytes: 2 ** 33 }
    for (const text of [
      `nodes:\n  - id: a${'\u001e  address: 1'.repeat(3000)}`,
      `a: ${'[ '.repeat(20_000)}`,
      'a:  '.repeat(5000),
    ])
      expect(() => parseClusterConfig(text, 'cluster.yaml', surroundings)).toThrow(
        expect.objectContaining({ code: 'CONFIGURATION' }),
      )
  })
})
