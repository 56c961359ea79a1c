import { expect, it } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { mergeWatermark, writeWatermark } from '../../../src/replication/followers/session-watermarks.ts'
import { OperationTable } from '../../../src/replication/state/clients/operation-table.ts'
import type { NodeState } from '../../../src/replication/state/node-state.ts'

const ID = '0100000002000000'

function nodeAt(nowMs: number): NodeState {
  const clock = { monotonicMs: () => nowMs }
  return { clock, operations: new OperationTable() } as unknown as NodeState
}

const merge = (node: NodeState, hex: string) =>
  mergeWatermark(node, new ByteReader(Buffer.from(ID + hex, 'hex')))

it.each([
  ['an active session', 4, 128, '8001', 0],
  ['an idle session', 300, 128, '8000ac028001', 300],
  ['an idle session with the watermark 0', 300, 0, '8000ac0200', 300],
  ['a session without writes', Number.POSITIVE_INFINITY, 0, '8000808080801000', 2 ** 32],
])(
  'a node can tell a peer the oldest unfinished write of %s',
  (_name, idleMs, watermark, hex, receivedIdleMs) => {
    const sender = nodeAt(5000)
    const w = new ByteWriter()
    writeWatermark(
      sender,
      w,
      Object.assign(sender.operations.session(1, 2), { lastWriteMs: 5000 - idleMs, watermark }),
    )
    expect(Buffer.from(w.bytes.subarray(0, w.length)).toString('hex')).toBe(ID + hex)
    expect(merge(nodeAt(50), hex)).toMatchObject({
      low: 1,
      high: 2,
      watermark,
      lastWriteMs: 50 - receivedIdleMs,
    })
  },
)

it("a node ignores a peer's outdated report of which writes a client has finished", () => {
  const node = nodeAt(5000)
  const known = { lastWriteMs: 4990, watermark: 200, hasGrace: false }
  Object.assign(node.operations.session(1, 2), known)
  expect(merge(node, '8000ac028001')).toMatchObject(known)
})

it('a node keeps an idle client session for an extra grace period if a peer reported the session', () => {
  expect(merge(nodeAt(5000), '8000ac028001').hasGrace).toBe(true)
})

it.each(['80', '8000', '8000ac', '8000ac02'])(
  'the truncated session report %s is refused with PROTOCOL_ERROR',
  (hex) => {
    expect(() => merge(nodeAt(0), hex)).toThrow(expect.objectContaining({ code: 'PROTOCOL_ERROR' }))
  },
)
