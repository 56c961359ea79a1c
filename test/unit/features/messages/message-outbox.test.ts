/** Tests how a node queues published messages for slow clients, and how that affects other clients. */

import { expect, it, vi } from 'vitest'
import { MessageOutbox, type StreamSubscription } from '../../../../src/features/messages/message-outbox.ts'
import { ByteReader } from '../../../../src/kernel/bytes.ts'
import { openFrame } from '../../../../src/wire/frames.ts'
import type { FrameStream } from '../../../../src/wire/transport.ts'

const MESSAGE = new Uint8Array(60_000)

class Client {
  readonly sent: Uint8Array[] = []
  readonly outbox: MessageOutbox
  readonly subscription: StreamSubscription
  isSlow = false
  #ends: (() => void)[] = []

  constructor() {
    const stream = {
      send: (message: Uint8Array) => {
        this.sent.push(openFrame(message).slice())
        return !this.isSlow
      },
    } as unknown as FrameStream
    const scheduler = {
      after: () => ({ cancel() {} }),
      nextTurn() {},
      endOfTurn: (task: () => void) => this.#ends.push(task),
    }
    this.outbox = new MessageOutbox(stream, scheduler)
    this.subscription = { id: 7, outbox: this.outbox, lost: 0 }
  }

  endTurn(): void {
    for (const end of this.#ends.splice(0)) end()
  }
}

it("fast clients get all messages, even if slow clients have filled the node's message buffer", () => {
  const room = { bytesMax: 1_000_000, heldBytes: 0 }
  const [slow, quick] = [new Client(), new Client()]
  slow.isSlow = true
  for (let n = 0; n < 100; n++) {
    for (const { outbox, subscription } of [slow, quick]) outbox.add(subscription, MESSAGE, room)
    for (const client of [slow, quick]) client.endTurn()
  }
  expect(slow.subscription.lost).toBeGreaterThan(0)
  expect(quick.sent).toHaveLength(100)
  expect(quick.subscription.lost).toBe(0)
})

it('a message that is queued for a slow client is copied out of its original buffer', () => {
  const room = { bytesMax: 1_000_000, heldBytes: 0 }
  const client = new Client()
  client.isSlow = true
  client.outbox.add(client.subscription, MESSAGE, room)
  client.endTurn()
  const buffer = new Uint8Array(100_000).fill(1)
  client.outbox.add(client.subscription, buffer.subarray(0, 2), room)
  buffer.fill(2)
  client.outbox.drained()
  expect([...(client.sent[1]?.subarray(-2) ?? [])]).toEqual([1, 1])
})

it.for([
  ['has its own buffer is not copied', new Uint8Array(60_000), 0],
  ['shares its buffer is copied once', new Uint8Array(60_000).subarray(0, 2000), 1],
] as const)('for many slow clients, a message that %s', ([, message, copies]) => {
  const room = { bytesMax: 1_000_000, heldBytes: 0 }
  const slice = vi.spyOn(message, 'slice')
  for (let n = 0; n < 12; n++) {
    const client = new Client()
    client.isSlow = true
    client.outbox.add(client.subscription, MESSAGE, room)
    client.endTurn()
    client.outbox.add(client.subscription, message, room)
    expect(client.subscription.lost).toBe(0)
  }
  expect(slice).toHaveBeenCalledTimes(copies)
})

it('a client is notified of a lost message, even if no further message is published', () => {
  const client = new Client()
  client.outbox.add(client.subscription, new Uint8Array(200_000), { bytesMax: 100_000, heldBytes: 0 })
  client.endTurn()
  expect(client.sent).toHaveLength(1)
  const r = new ByteReader(client.sent[0] as Uint8Array)
  expect([r.uint8(), r.varint(), r.varint(), r.remaining]).toEqual([expect.any(Number), 7, 1, 0])
})
