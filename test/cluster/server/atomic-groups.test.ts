/**
 * Tests atomic groups at their primary. All mutations are applied if every check passes, and otherwise none is applied.
 */

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { ByteWriter } from '../../../src/kernel/bytes.ts'
import { type AtomicCheck, writeAtomicCheck } from '../../../src/wire/atomic.ts'
import { Opcode, writeOperationStart, writeTarget } from '../../../src/wire/operations.ts'
import { Status } from '../../../src/wire/results.ts'
import { ClusterBench, setResultOf, shown, text } from '../../support/clusters/cluster-bench.ts'
import type { RawClient, RawResult } from '../../support/protocol/raw-client.ts'

type Member = (w: ByteWriter) => void

describe('an atomic group', () => {
  let bench: ClusterBench
  let client: RawClient
  let at: number
  const [a, b] = ['{group}a', '{group}b']

  beforeEach(async () => {
    bench = await ClusterBench.start()
    at = [0, 1, 2].find((node) => bench.replica(node, a).role === 'primary') ?? 0
    client = await bench.client(at)
  })
  afterEach(() => bench.cluster.close())

  function group(...members: Member[]): Promise<RawResult> {
    return bench.run(
      client.request((w) => {
        writeOperationStart(w, Opcode.atomic, 0, 0)
        target(w, a)
        w.varint(0)
        w.varint(members.length)
        for (const member of members) member(w)
      }),
    )
  }

  /** Returns the index of the check that failed, or −1 if the group was applied. */
  function failedCheckIndex(result: RawResult): number {
    if (result.status === Status.ok) return -1
    expect(result.status).toBe(Status.conditionFailed)
    return result.reader.varint()
  }

  const check =
    (key: string, what: AtomicCheck): Member =>
    (w) => {
      const bytes = text(key)
      writeAtomicCheck(w, 0, 0, bytes, 0, bytes.length, what)
    }
  const set =
    (key: string, value: string): Member =>
    (w) => {
      writeOperationStart(w, Opcode.set, 0, 0)
      target(w, key)
      w.varint(0)
      w.uint8(0)
      w.blob(text(value))
    }
  const remove =
    (key: string): Member =>
    (w) => {
      writeOperationStart(w, Opcode.delete, 0, 0)
      target(w, key)
      w.varint(0)
    }
  const increment =
    (key: string, by: number): Member =>
    (w) => {
      writeOperationStart(w, Opcode.increment, 0, 0)
      target(w, key)
      w.varint(0)
      w.float64(by)
      w.float64(0)
    }

  it('is applied on every copy under one sequence number when all its checks pass', async () => {
    const version = setResultOf(await bench.run(client.set(a, text('one'))))
    const result = await group(
      check(a, { kind: 'present' }),
      check(a, { kind: 'version', partitionEpoch: 1, sequence: Number(version) }),
      check(a, { kind: 'value', codec: 0, value: text('one') }),
      check(b, { kind: 'absent' }),
      set(a, 'two'),
      set(b, 'three'),
    )
    expect(failedCheckIndex(result)).toBe(-1)
    await bench.cluster.time.advance(200)
    expect(await bench.copies(a)).toEqual(['two', 'two', 'two'])
    expect(await bench.copies(b)).toEqual(['three', 'three', 'three'])
    expect([0, 1, 2].map((node) => bench.replica(node, a).lastSequence)).toEqual([2, 2, 2])
  })

  it.each([
    ['absent', { kind: 'absent' }, a],
    ['present', { kind: 'present' }, b],
    ['version', { kind: 'version', partitionEpoch: 1, sequence: 77 }, a],
    ['version from another epoch', { kind: 'version', partitionEpoch: 2, sequence: 1 }, a],
    ['version of a missing key', { kind: 'version', partitionEpoch: 1, sequence: 1 }, b],
    ['value', { kind: 'value', codec: 0, value: new Uint8Array(3) }, a],
    ['codec', { kind: 'value', codec: 1, value: text('one') }, a],
    ['value of a missing key', { kind: 'value', codec: 0, value: text('one') }, b],
  ] as const)(
    'changes nothing if the check "%s" fails, and reports the index of that check',
    async (_, what, key) => {
      await bench.run(client.set(a, text('one')))
      const result = await group(check(a, { kind: 'present' }), check(key, what), set(a, 'two'), remove(b))
      expect(failedCheckIndex(result)).toBe(1)
      await bench.cluster.time.advance(200)
      expect(await bench.copies(a)).toEqual(['one', 'one', 'one'])
      expect(bench.replica(at, a).lastSequence).toBe(1)
    },
  )

  it('lets each mutation see the earlier mutations, and returns a result for each', async () => {
    const result = await group(
      increment(a, 5),
      increment(a, 2),
      remove(a),
      remove(a),
      increment(a, 1),
      set(b, 'x'),
    )
    expect(failedCheckIndex(result)).toBe(-1)
    const { reader } = result
    expect(reader.varint()).toBe(6)
    for (const sum of [5, 7]) expect([reader.uint8(), reader.float64()]).toEqual([Status.ok, sum])
    expect([reader.uint8(), reader.uint8()]).toEqual([Status.ok, Status.absent])
    expect([reader.uint8(), reader.float64()]).toEqual([Status.ok, 1])
    expect([reader.uint8(), reader.varint(), reader.varint(), reader.remaining]).toEqual([Status.ok, 1, 1, 0])
    expect((await bench.run(client.increment(a, 0))).reader.float64()).toBe(1)
  })

  it('returns the new value of each of several counters to the client', async () => {
    const cache = await bench.cluster.connect()
    const counted = cache.atomic().increment('{g}a', 2).increment('{g}b', 3).set('{g}c', 'x').delete('{g}a')
    expect(await bench.run(counted.execute())).toEqual({
      ok: true,
      results: [2, 3, { partitionEpoch: 1, sequence: 1 }, true],
    })
  })

  it('is refused as a whole if one of its mutations cannot be applied', async () => {
    await bench.run(client.set(b, text('no counter')))
    const result = await group(set(a, 'x'), increment(b, 1))
    expect(result.error?.code).toBe('WRONG_TYPE')
    expect(shown(await bench.run(client.get(a)))).toBe('absent')
    expect(bench.replica(at, a).lastSequence).toBe(1)
  })

  it('is refused if a check follows a mutation', async () => {
    expect((await group(set(a, 'x'), check(a, { kind: 'present' }))).error?.code).toBe('PROTOCOL_ERROR')
    expect(shown(await bench.run(client.get(a)))).toBe('absent')
  })

  it('writes no log record if it is empty or contains only checks', async () => {
    expect(failedCheckIndex(await group(check(a, { kind: 'absent' })))).toBe(-1)
    expect(failedCheckIndex(await group())).toBe(-1)
    expect(failedCheckIndex(await group(check(a, { kind: 'present' })))).toBe(0)
    expect(bench.replica(at, a).lastSequence).toBe(0)
  })

  it('treats an expired entry as absent', async () => {
    await bench.run(client.set(a, text('v'), { ttlMs: 50 }))
    await bench.cluster.time.advance(60)
    expect(failedCheckIndex(await group(check(a, { kind: 'absent' }), set(a, 'new')))).toBe(-1)
    expect(shown(await bench.run(client.get(a)))).toBe('new')
  })
})

function target(w: ByteWriter, key: string): void {
  const bytes = text(key)
  writeTarget(w, 0, 0, bytes, 0, bytes.length)
}
