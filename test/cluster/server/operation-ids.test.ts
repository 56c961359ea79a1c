/** Tests that a write is applied only once however often it is sent, and that every retry gets the original outcome. */

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { ByteWriter } from '../../../src/kernel/bytes.ts'
import { encodeKey } from '../../../src/kernel/key.ts'
import { finishFrame } from '../../../src/wire/frames.ts'
import {
  beginRequest,
  Opcode,
  type Opcode as OpcodeType,
  writeOperationId,
  writeOperationStart,
  writeTarget,
} from '../../../src/wire/operations.ts'
import { Status } from '../../../src/wire/results.ts'
import {
  ClusterBench,
  partitionOfKey,
  setResultOf,
  shown,
  text,
} from '../../support/clusters/cluster-bench.ts'
import type { RawClient, RawResult } from '../../support/protocol/raw-client.ts'

const SESSION = '00112233aabbccdd'

describe('retries under the same operation id', () => {
  let bench: ClusterBench
  let key: string

  beforeEach(async () => {
    bench = await ClusterBench.start()
    key = bench.keyOf(0)
  })
  afterEach(() => bench.cluster.close())

  /** Sends a request, closes the stream, and sends the request again on a new stream. Returns both results. */
  async function twice(
    send: (client: RawClient) => Promise<RawResult>,
    between?: (client: RawClient) => Promise<unknown>,
    lane: 'operations' | 'bulk' = 'operations',
  ): Promise<readonly [RawResult, RawResult]> {
    const first = await bench.client(0, SESSION, lane)
    first.firstIncomplete = 1
    const one = await bench.run(send(first))
    if (between !== undefined) await bench.run(between(first))
    first.close()
    const second = await bench.client(0, SESSION, lane)
    second.firstIncomplete = 1
    return [one, await bench.run(send(second))]
  }

  it('a retried set returns the original version, and does not overwrite a later write', async () => {
    const other = await bench.client(0)
    const [one, two] = await twice(
      (client) => client.set(key, text('first'), { counter: 1 }),
      () => other.set(key, text('later')),
    )
    expect([setResultOf(one), setResultOf(two)]).toEqual([1, 1])
    expect(await bench.copies(key)).toEqual(['later', 'later', 'later'])
  })

  it('a retried increment changes the counter only once', async () => {
    const [one, two] = await twice((client) => client.increment(key, 5, { counter: 1 }))
    expect([one.reader.float64(), two.reader.float64()]).toEqual([5, 5])
    expect(bench.replica(0, key).lastSequence).toBe(1)
  })

  it('a retried delete reports success, although the first attempt already removed the entry', async () => {
    const other = await bench.client(0)
    await bench.run(other.set(key, text('v')))
    const [one, two] = await twice((client) => client.delete(key, { counter: 1 }))
    expect([one.status, two.status]).toEqual([Status.ok, Status.ok])
    expect((await bench.run(other.delete(key))).status).toBe(Status.absent)
  })

  it.each([
    ['getAndDelete', Opcode.getAndDelete, ['later', 'later', 'later']],
    ['getAndTouch', Opcode.getAndTouch, ['later', 'later', 'later']],
  ] as const)('a retried %s returns the value that the first attempt found', async (_, opcode, left) => {
    const other = await bench.client(0)
    await bench.run(other.set(key, text('v')))
    const [one, two] = await twice(
      (client) => client.request((w) => start(w, opcode, key, 1)),
      () => other.set(key, text('later')),
    )
    expect([shown(one), shown(two)]).toEqual(['v', 'v'])
    expect(await bench.copies(key)).toEqual(left)
    expect(bench.replica(0, key).lastSequence).toBe(3)
  })

  it('a retried conditional set reports success, although the first attempt made the condition false', async () => {
    const [one, two] = await twice((client) =>
      client.set(key, text('v'), { counter: 1, condition: 'absent' }),
    )
    expect([setResultOf(one), setResultOf(two)]).toEqual([1, 1])
  })

  it('a retried clear returns the number of entries that the first attempt removed', async () => {
    const other = await bench.client(0)
    for (let i = 0; i < 20; i++) await bench.run(other.set(bench.keyOf(0, i), text('v')))
    const partition = partitionOfKey(key)
    const inPartition = bench.node(0).core?.dataPlane?.engine.entries(partition) ?? 0
    const [one, two] = await twice(
      (client) => client.request((w) => writeClear(w, partition, 1)),
      () => other.set(key, text('later')),
    )
    expect(inPartition).toBeGreaterThan(0)
    expect([one.reader.varint(), two.reader.varint()]).toEqual([inPartition, inPartition])
    expect(await bench.copies(key)).toEqual(['later', 'later', 'later'])
  })

  it('a retried atomic group is applied only once, and returns the same results', async () => {
    const send = (client: RawClient): Promise<RawResult> =>
      client.request((w) => writeIncrements(w, key, 1, 3))
    const [one, two] = await twice(send)
    expect([one.status, two.status]).toEqual([Status.ok, Status.ok])
    const bytes = (result: RawResult): number[] => [...result.reader.raw(result.reader.remaining)]
    expect(bytes(two)).toEqual(bytes(one))
    const other = await bench.client(0)
    expect((await bench.run(other.increment(key, 0))).reader.float64()).toBe(3)
  })

  it('the node stores a large value only once, and frees the upload of the retry', async () => {
    const value = new Uint8Array(200_000).fill(65)
    const [one, two] = await twice((client) => client.setLarge(key, value, { counter: 1 }), undefined, 'bulk')
    expect([setResultOf(one), setResultOf(two)]).toEqual([1, 1])
    await bench.cluster.time.advance(500)
    for (const at of [0, 1, 2]) {
      const { engine, replicator } = bench.node(at).core?.dataPlane ?? {}
      // Each node holds only one value of 200,000 bytes, stored as three blocks and a short tail.
      expect(engine?.stats.largeBytes).toBeLessThan(210_000)
      expect(replicator?.largeValuesIn.heldBytes).toBe(0)
    }
  })

  it('a write is applied once if the first attempt and the retry are in the same frame', async () => {
    const client = await bench.client(0, SESSION)
    const w = new ByteWriter(256)
    beginRequest(w, 77, 1000, 1)
    for (let i = 0; i < 2; i++) {
      start(w, Opcode.increment, key, 1)
      w.float64(7)
      w.float64(0)
    }
    client.send(finishFrame(w))
    await bench.cluster.time.advance(100)
    expect((await bench.run(client.increment(key, 0))).reader.float64()).toBe(7)
    expect(bench.replica(0, key).lastSequence).toBe(2)
  })

  it('a retry waits for a first attempt that is still pending, and returns the same result', async () => {
    bench.cut(0, 1)
    bench.cut(0, 2)
    const client = await bench.client(0, SESSION)
    client.firstIncomplete = 1
    const one = client.set(key, text('v'), { counter: 1, timeoutMs: 5000 })
    const two = client.set(key, text('v'), { counter: 1, timeoutMs: 5000 })
    let notified = 0
    for (const each of [one, two]) void each.then(() => notified++)
    await bench.cluster.time.advance(200)
    expect(notified).toBe(0)
    bench.heal()
    expect([setResultOf(await bench.run(one)), setResultOf(await bench.run(two))]).toEqual([1, 1])
  })

  it('a retry is refused if it names a key of another partition', async () => {
    const client = await bench.client(0, SESSION)
    await bench.run(client.set(key, text('v'), { counter: 1 }))
    const keys = Array.from({ length: 30 }, (_, n) => bench.keyOf(0, n))
    const far = keys.find((one) => partitionOfKey(one) !== partitionOfKey(key))
    const result = await bench.run(client.set(far ?? '', text('w'), { counter: 1 }))
    expect(result.error?.code).toBe('INVALID_ARGUMENT')
    expect(shown(await bench.run(client.get(far ?? '')))).toBe('absent')
  })

  it('a retry is refused if the client has already reported the operation as complete', async () => {
    const client = await bench.client(0, SESSION)
    await bench.run(client.set(key, text('v'), { counter: 5 }))
    client.firstIncomplete = 6
    expect(setResultOf(await bench.run(client.set(key, text('w'), { counter: 5 })))).toBe('STALE_OPERATION')
    expect(await bench.copies(key)).toEqual(['v', 'v', 'v'])
  })

  it('followers keep the outcome of each write until the client reports the write as complete', async () => {
    const client = await bench.client(0, SESSION)
    client.firstIncomplete = 1
    for (let counter = 1; counter <= 10; counter++) {
      client.firstIncomplete = Math.max(1, counter - 3)
      await bench.run(client.increment(key, 1, { counter }))
    }
    await bench.cluster.time.advance(1000)
    for (const at of [1, 2]) {
      const outcomes = bench.node(at).core?.dataPlane?.replicator.operations.session(0x00112233, 0xaabbccdd)
      expect(outcomes?.watermark).toBe(7)
      expect(outcomes?.find(6)).toBe(false)
      expect(outcomes?.find(10)).toBe(true)
      expect([outcomes?.foundNumber, outcomes?.foundSequence]).toEqual([10, 10])
    }
  })

  it("the nodes forget a client's session when the period for retries ends", async () => {
    const client = await bench.client(0, SESSION)
    await bench.run(client.set(key, text('v'), { counter: 1 }))
    const counts = (): (number | undefined)[] =>
      [0, 1, 2].map((at) => bench.node(at).core?.dataPlane?.replicator.operations.sessionCount)
    await bench.cluster.time.advance(55_000)
    expect(counts()).toEqual([1, 1, 1])
    await bench.cluster.time.advance(15_000)
    // The primary forgets the session first, and the followers forget it a little later. Only the primary decides
    // whether to accept a retry.
    expect(counts()).toEqual([0, 1, 1])
    await bench.cluster.time.advance(30_000)
    expect(counts()).toEqual([0, 0, 0])
  })

  it('a retry gets the original value even from a new primary that copied the partition after the first attempt', async () => {
    const client = await bench.client(0, SESSION)
    const value = 'x'.repeat(60_000)
    client.firstIncomplete = 1
    // Use so many operations that their stored results do not fit into one frame when the partition is copied.
    const count = 30
    for (let i = 0; i < count; i++) {
      await bench.run(client.set(key, text(`${i}${value}`)))
      const found = await bench.run(client.request((w) => start(w, Opcode.getAndDelete, key, i + 1)))
      expect(shown(found)).toBe(`${i}${value}`)
    }
    const { cluster } = bench
    const copies = (): number | undefined =>
      bench.node(0).core?.control.topology?.partitions[partitionOfKey(key)]?.inSync.length
    cluster.killNode(bench.node(2))
    await cluster.waitFor(() => copies() === 2, 30_000)
    cluster.startNode(bench.node(2))
    await cluster.waitFor(() => copies() === 3, 30_000)
    cluster.killNode(bench.node(1))
    await cluster.waitFor(() => copies() === 2, 30_000)
    cluster.killNode(bench.node(0))
    await cluster.time.advance(200)
    cluster.startNode(bench.node(1))
    await cluster.waitFor(() => bench.replica(2, key).role === 'primary', 30_000)
    const again = await bench.client(2, SESSION)
    again.firstIncomplete = 1
    const late = (i: number): Promise<RawResult> =>
      bench.run(again.request((w) => start(w, Opcode.getAndDelete, key, i + 1)))
    for (const i of [0, 17, count - 1]) expect(shown(await late(i))).toBe(`${i}${value}`)
  })

  it('a reconnected follower learns which writes the client has reported as complete', async () => {
    const client = await bench.client(0, SESSION)
    bench.cut(0, 2)
    for (let counter = 1; counter <= 10; counter++) {
      client.firstIncomplete = counter
      await bench.run(client.increment(key, 1, { counter }))
    }
    await bench.cluster.time.advance(4000)
    bench.heal()
    await bench.cluster.time.advance(5000)
    const operations = bench.node(2).core?.dataPlane?.replicator.operations
    expect(operations?.session(0x00112233, 0xaabbccdd).watermark).toBe(10)
  })
})

function start(w: ByteWriter, opcode: OpcodeType, key: string, counter: number): void {
  const bytes = new Uint8Array(key.length * 3)
  writeOperationStart(w, opcode, 0, 0)
  writeTarget(w, 0, 0, bytes, 0, encodeKey(key, bytes, 0))
  writeOperationId(w, counter)
}

function writeClear(w: ByteWriter, partition: number, counter: number): void {
  writeOperationStart(w, Opcode.clear, 0, 0)
  w.varint(0)
  w.varint(0)
  w.varint(partition)
  w.varint(counter)
  w.varint(0)
}

/** Writes an atomic group that increments the key `count` times. */
function writeIncrements(w: ByteWriter, key: string, counter: number, count: number): void {
  start(w, Opcode.atomic, key, counter)
  w.varint(count)
  for (let i = 0; i < count; i++) {
    start(w, Opcode.increment, key, 0)
    w.float64(1)
    w.float64(0)
  }
}
