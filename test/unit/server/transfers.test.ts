/**
 * Tests uploads and downloads of large values between a client and a node: their buffering, their order, and that all
 * memory is released.
 */

import { describe, expect, it } from 'vitest'
import { Engine } from '../../../src/engine/engine.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { HEAP_ALLOCATOR } from '../../../src/kernel/memory/process-memory.ts'
import { Downloads } from '../../../src/server/downloads.ts'
import { UploadBudget, Uploads } from '../../../src/server/uploads.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { codeOf } from '../../support/clients/failures.ts'
import { DirectStream } from '../../support/protocol/direct-stream.ts'

const MIB = 1024 * 1024

function newEngine(limitMib = 64): Engine {
  return new Engine({ hashKey: { low: 1, high: 2 }, memory: new MemoryAccount(limitMib * MIB) })
}

function budgetOf(bytesMax: number, memory = new MemoryAccount(1024 * MIB)): UploadBudget {
  return new UploadBudget(bytesMax, memory)
}

function chunk(
  uploads: Uploads,
  uploadId: number,
  totalBytes: number,
  offset: number,
  bytes: number,
  nowMs = 0,
): string {
  const w = new ByteWriter(64)
  w.uint32(uploadId)
  w.varint(totalBytes)
  w.varint(offset)
  w.raw(new Uint8Array(bytes).fill(uploadId))
  return codeOf(() => uploads.receiveChunk(new ByteReader(w.bytes, 0, w.length), nowMs))
}

function uploadsIn(engine: Engine, valueBytesMax: number, uploadRoom: UploadBudget): Uploads {
  return new Uploads(valueBytesMax, () => ({ engine, uploadRoom }))
}

describe('uploads of values to a node', () => {
  it('are assembled from their chunks, whether they are large or small', () => {
    const engine = newEngine()
    const uploads = uploadsIn(engine, 4 * MIB, budgetOf(64 * MIB))
    chunk(uploads, 1, 100_000, 0, 60_000)
    chunk(uploads, 2, 10, 0, 10)
    chunk(uploads, 1, 100_000, 60_000, 40_000)
    chunk(uploads, 3, 0, 0, 0)
    const large = uploads.take(1)
    expect(large instanceof Uint8Array).toBe(false)
    if (!(large instanceof Uint8Array)) {
      expect([large.complete, large.view(99_999, 1)[0]]).toEqual([true, 1])
      large.release()
    }
    expect(uploads.take(2)).toEqual(new Uint8Array(10).fill(2))
    expect(uploads.take(3)).toEqual(new Uint8Array(0))
    expect(codeOf(() => uploads.take(1))).toBe('INVALID_ARGUMENT')
    expect(engine.stats.largeBytes).toBe(0)
  })

  it('cause no eviction on a full node, which accepts only half as many bytes of them', () => {
    const memory = new MemoryAccount(384 * MIB, 0.85, HEAP_ALLOCATOR)
    const engine = new Engine({ hashKey: { low: 1, high: 2 }, memory })
    memory.add('engine', memory.highBytes - memory.busyBytes)
    const uploads = uploadsIn(engine, 16 * MIB, budgetOf(64 * MIB, memory))
    for (const uploadId of [1, 2, 3]) chunk(uploads, uploadId, 15 * MIB, 0, 100)
    expect([1, 2, 3].map((uploadId) => uploads.peek(uploadId)?.refusal?.code)).toEqual([
      undefined,
      undefined,
      'OVERLOADED',
    ])
    expect(memory.busyBytes).toBe(memory.highBytes)
    uploads.close()
    expect(memory.incomingBytes).toBe(0)
  })

  it('are refused if they are incomplete or unknown, or a chunk has the wrong offset or size', () => {
    const engine = newEngine()
    const uploads = uploadsIn(engine, 4 * MIB, budgetOf(64 * MIB))
    expect(chunk(uploads, 1, 100_000, 0, 60_000)).toBe('ok')
    expect(codeOf(() => uploads.take(1))).toBe('INVALID_ARGUMENT')
    expect(engine.stats.largeBytes).toBe(0)
    expect(chunk(uploads, 1, 100_000, 60_000, 10)).toBe('PROTOCOL_ERROR')
    expect(chunk(uploads, 2, 100_000, 0, 10)).toBe('ok')
    expect(chunk(uploads, 2, 100_000, 5, 10)).toBe('PROTOCOL_ERROR')
    expect(chunk(uploads, 2, 100_001, 10, 10)).toBe('PROTOCOL_ERROR')
    expect(chunk(uploads, 3, 10, 0, 11)).toBe('PROTOCOL_ERROR')
    uploads.close()
    expect(engine.stats.largeBytes).toBe(0)
  })

  it('an oversized upload uses no memory, and its write fails', () => {
    const engine = newEngine()
    const uploads = uploadsIn(engine, 1 * MIB, budgetOf(64 * MIB))
    expect(chunk(uploads, 1, 2 ** 50, 0, 10)).toBe('ok')
    expect(codeOf(() => uploads.take(1))).toBe('VALUE_TOO_LARGE')
    for (let id = 2; id <= 5; id++) chunk(uploads, id, 1 * MIB, 0, 10)
    expect(chunk(uploads, 6, 1 * MIB, 0, 10)).toBe('ok')
    expect(codeOf(() => uploads.take(6))).toBe('OVERLOADED')
    expect(engine.stats.largeBytes).toBe(4 * MIB)
    uploads.drop(2)
    chunk(uploads, 7, 1 * MIB, 0, 10)
    expect(codeOf(() => uploads.take(7))).toBe('INVALID_ARGUMENT')
    uploads.close()
    expect(engine.stats.largeBytes).toBe(0)
  })

  it('fail with OVERLOADED if the node has no memory for them', () => {
    const engine = newEngine(2)
    const uploads = uploadsIn(engine, 16 * MIB, budgetOf(64 * MIB))
    expect(chunk(uploads, 1, 16 * MIB, 0, 10)).toBe('ok')
    expect(codeOf(() => uploads.take(1))).toBe('OVERLOADED')
    expect(engine.stats.largeBytes).toBe(0)
  })

  it('share one memory budget across all streams of the node', () => {
    const engine = newEngine()
    const room = budgetOf(300_000)
    const [one, two] = [uploadsIn(engine, 4 * MIB, room), uploadsIn(engine, 4 * MIB, room)]
    chunk(one, 1, 200_000, 0, 10)
    chunk(two, 1, 200_000, 0, 10)
    chunk(two, 2, 50, 0, 10)
    expect(room.heldBytes).toBe(200_050)
    expect(codeOf(() => two.take(1))).toBe('OVERLOADED')
    one.close()
    chunk(two, 3, 200_000, 0, 10)
    expect(room.heldBytes).toBe(200_050)
    two.close()
    expect([room.heldBytes, engine.stats.largeBytes]).toEqual([0, 0])
  })

  it('a stalled upload releases its memory, and its write fails with TIMEOUT', () => {
    const engine = newEngine()
    const room = budgetOf(64 * MIB)
    const uploads = uploadsIn(engine, 4 * MIB, room)
    chunk(uploads, 1, 200_000, 0, 10, 1000)
    chunk(uploads, 2, 200_000, 0, 10, 2000)
    chunk(uploads, 3, 100, 0, 10, 1000)
    uploads.sweep(1500)
    expect(room.heldBytes).toBe(200_000)
    expect(chunk(uploads, 1, 200_000, 10, 199_990, 3000)).toBe('ok')
    expect(codeOf(() => uploads.take(1))).toBe('TIMEOUT')
    expect(codeOf(() => uploads.take(3))).toBe('TIMEOUT')
    expect(chunk(uploads, 2, 200_000, 10, 199_990, 3000)).toBe('ok')
    expect(codeOf(() => uploads.drop(2))).toBe('ok')
    expect([room.heldBytes, engine.stats.largeBytes]).toEqual([0, 0])
  })

  it('are limited to 256 at a time', () => {
    const uploads = uploadsIn(newEngine(), 4 * MIB, budgetOf(64 * MIB))
    for (let id = 0; id < 256; id++) expect(chunk(uploads, id, 10, 0, 1)).toBe('ok')
    expect(chunk(uploads, 256, 10, 0, 1)).toBe('PROTOCOL_ERROR')
    uploads.close()
  })
})

describe('downloads', () => {
  function bench(
    count: number,
    bytes: number,
  ): { engine: Engine; stream: DirectStream; downloads: Downloads } {
    const engine = newEngine()
    const stream = new DirectStream({ markBytes: 600_000 })
    const downloads = new Downloads(stream)
    for (let id = 1; id <= count; id++) {
      const value = engine.newLargeValue(bytes)
      value.append(new Uint8Array(bytes).fill(id))
      downloads.start(id, value)
      // Simulates the removal of the entry. The download keeps its own reference to the value.
      value.release()
    }
    return { engine, stream, downloads }
  }

  it('are interleaved, arrive complete, and release all memory', () => {
    const { engine, stream, downloads } = bench(3, 700_000)
    downloads.pump()
    const received = new Map<number, number[]>()
    const order: number[] = []
    for (const body of stream.take()) {
      const r = new ByteReader(body, 1)
      const id = r.uint32()
      order.push(id)
      expect(body[0]).toBe(FrameType.value)
      const bytes = r.raw(r.remaining)
      expect(bytes.every((byte) => byte === id)).toBe(true)
      received.set(id, [...(received.get(id) ?? []), bytes.length])
    }
    expect(order.slice(0, 6)).toEqual([1, 2, 3, 1, 2, 3])
    for (const sizes of received.values()) expect(sizes.reduce((a, b) => a + b)).toBe(700_000)
    expect([downloads.count, engine.stats.largeBytes]).toEqual([0, 0])
  })

  it('add nothing to a full stream buffer, however often `pump` is called', () => {
    const { engine, stream, downloads } = bench(10, 4 * MIB)
    stream.stuck = true
    for (let i = 0; i < 100; i++) downloads.pump()
    expect(stream.queuedBytes).toBeLessThan(600_000 + 300_000)
    stream.queuedBytes = 0
    downloads.drained()
    expect(stream.queuedBytes).toBeGreaterThan(0)
    downloads.cancel(1)
    expect(downloads.count).toBe(9)
    downloads.close()
    expect([downloads.count, engine.stats.largeBytes]).toEqual([0, 0])
  })

  it('are limited to 64 at a time', () => {
    const { engine, downloads } = bench(64, 70_000)
    const value = engine.newLargeValue(70_000)
    expect(codeOf(() => downloads.start(65, value))).toBe('OVERLOADED')
    value.release()
    downloads.close()
    expect(engine.stats.largeBytes).toBe(0)
  })
})
