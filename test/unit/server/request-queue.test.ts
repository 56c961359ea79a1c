/** Tests `RequestQueue`, which keeps the requests of one client in the order in which they were sent. */

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { ByteWriter } from '../../../src/kernel/bytes.ts'
import { RequestQueue } from '../../../src/server/request-queue.ts'
import { beginFrame, FrameType, finishFrame } from '../../../src/wire/frames.ts'
import { beginRequest, Opcode, writeOperationStart } from '../../../src/wire/operations.ts'

/** Builds a REQUEST frame with `count` STATS operations. */
function request(
  frameNumber: number,
  firstRequestId: number,
  count: number,
  firstIncomplete = 0,
): Uint8Array {
  const w = new ByteWriter(64)
  beginRequest(w, frameNumber, firstRequestId, firstIncomplete)
  for (let i = 0; i < count; i++) {
    writeOperationStart(w, Opcode.stats, 0, 0)
    w.varint(1)
  }
  return body(w)
}

function drop(uploadId: number): Uint8Array {
  const w = new ByteWriter(64)
  beginFrame(w, FrameType.uploadDrop)
  w.uint32(uploadId)
  return body(w)
}

/** Returns the frame's body as a stream delivers it, without the gRPC envelope. */
function body(w: ByteWriter): Uint8Array {
  return finishFrame(w).slice(6)
}

/**
 * Processes all operations of the current frame in order.
 * @returns the ids of the requests that were not cancelled
 */
function processFrame(queue: RequestQueue): number[] {
  const ids: number[] = []
  while (queue.hasNext) if (queue.nextOperation() && !queue.takeCancellation()) ids.push(queue.requestId)
  queue.finish()
  return ids
}

it('RequestQueue gives the operations of a frame consecutive ids, which wrap around at 2^32', () => {
  const queue = new RequestQueue(10)
  queue.push(request(7, 0xffff_fffe, 3, 41))
  expect(queue.nextFrame()).toBe(FrameType.request)
  expect([queue.frameNumber, queue.firstIncomplete]).toEqual([7, 41])
  expect(processFrame(queue)).toEqual([0xffff_fffe, 0xffff_ffff, 0])
  expect(queue.isEmpty).toBe(true)
})

it('RequestQueue keeps requests and other frame types in their order of arrival', () => {
  const queue = new RequestQueue(10)
  queue.push(request(1, 1, 1))
  queue.push(drop(5))
  queue.push(request(2, 2, 1))
  expect(queue.nextFrame()).toBe(FrameType.request)
  expect(processFrame(queue)).toEqual([1])
  expect(queue.nextFrame()).toBe(FrameType.uploadDrop)
  expect(queue.body).toBeUndefined()
  expect(queue.reader.uint32()).toBe(5)
  expect(queue.nextFrame()).toBe(FrameType.request)
  expect(processFrame(queue)).toEqual([2])
  expect(queue.nextFrame()).toBeUndefined()
})

it('RequestQueue does not count as empty while a frame is being processed', () => {
  const queue = new RequestQueue(10)
  queue.push(request(1, 1, 2))
  queue.nextFrame()
  queue.nextOperation()
  expect(queue.isEmpty).toBe(false)
  expect(queue.body).toBeDefined()
})

it('RequestQueue skips cancelled requests, and forgets all cancellations when the current frame ends', () => {
  const queue = new RequestQueue(10)
  queue.push(request(1, 1, 3))
  queue.push(request(2, 4, 2))
  queue.cancel(2)
  queue.cancel(5)
  queue.nextFrame()
  expect(processFrame(queue)).toEqual([1, 3])
  queue.nextFrame()
  expect(processFrame(queue)).toEqual([4, 5])
})

it('RequestQueue remembers only a limited number of cancellations', () => {
  const queue = new RequestQueue(2)
  queue.push(request(1, 1, 4))
  for (let id = 1; id <= 4; id++) queue.cancel(id)
  queue.nextFrame()
  expect(processFrame(queue)).toEqual([3, 4])
})

it("RequestQueue copies a frame out of the caller's buffer only if some operations are still unprocessed", () => {
  const queue = new RequestQueue(10)
  const [finished, begun, waiting] = [request(1, 1, 1), request(2, 2, 3), request(3, 5, 2)]
  queue.borrow(finished, 0)
  expect(queue.body === finished).toBe(true)
  processFrame(queue)
  queue.copyIfBorrowed()
  expect(queue.reader.bytes === finished).toBe(true)

  queue.borrow(begun, 0)
  queue.nextOperation()
  queue.copyIfBorrowed()
  queue.push(waiting, 7)
  begun.fill(0xff)
  expect(processFrame(queue)).toEqual([3, 4])
  queue.nextFrame()
  expect([queue.arrivedMs, ...processFrame(queue)]).toEqual([7, 5, 6])
})

it('RequestQueue reuses no buffer while its frame waits or runs, or after an operation has kept it', async () => {
  const step = fc.record({
    client: fc.nat(2),
    action: fc.constantFrom('receive', 'receive', 'keep', 'finish', 'finish'),
    operations: fc.constantFrom(1, 6000, 9000, 20_000),
  })
  const property = fc.property(fc.array(step, { maxLength: 40, size: 'max' }), (steps) => {
    const clients = [0, 1, 2].map(() => ({ queue: new RequestQueue(1), sent: [] as Uint8Array[] }))
    const kept: [Uint8Array | undefined, Uint8Array | undefined][] = []
    for (const [number, { client, action, operations }] of steps.entries()) {
      const { queue, sent } = clients[client] as (typeof clients)[number]
      if (action === 'receive') {
        const frame = request(number, 1, operations)
        sent.push(frame.slice())
        if (queue.isEmpty) queue.borrow(frame, 0)
        else queue.push(frame)
        queue.leaveSocket()
        frame.fill(0xee)
      } else if (action === 'keep') {
        queue.copyIfBorrowed()
        kept.push([queue.body, sent[0]])
      } else {
        queue.finish()
        sent.shift()
        queue.nextFrame()
      }
      for (const [body, frame] of [...kept, ...clients.map(({ queue, sent }) => [queue.body, sent[0]])])
        expect(Buffer.compare(body ?? Buffer.of(), frame ?? Buffer.of())).toBe(0)
    }
  })
  await fc.assert(property, { numRuns: 50 })
})
