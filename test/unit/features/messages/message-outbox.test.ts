/** Tests how a node queues published messages for slow clients, and how that affects other clients. */

import { expect, it, vi } from 'vitest'
import { MessageOutbox, type StreamSubscription } from '../../../../src/features/messages/message-outbox.ts'
import { SharedMessages } from '../../../../src/features/messages/shared-messages.ts'
import { ByteReader } from '../../../../src/kernel/bytes.ts'
import type { ConnectionBudget } from '../../../../src/kernel/memory/connection-budget.ts'
import { openFrame } from '../../../../src/wire/frames.ts'
import type { FrameStream } from '../../../../src/wire/transport.ts'
import { budgetOf } from '../../../support/replicas/connection-budget.ts'

const MIB = 1024 * 1024
const MESSAGE = new Uint8Array(60_000)

class Client {
  readonly sent: Uint8Array[] = []
  readonly outbox: MessageOutbox
  readonly subscription: StreamSubscription
  isSlow = false
  #ends: (() => void)[] = []

  constructor(budget: ConnectionBudget) {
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
    this.outbox = new MessageOutbox(stream, budget.open('client'), scheduler)
    this.subscription = { id: 7, outbox: this.outbox, lost: 0 }
  }

  endTurn(): void {
    for (const end of this.#ends.splice(0)) end()
  }
}

function nodeWith(isReserveLow = false) {
  const memory = { limitBytes: 2 ** 28, isReserveLow: () => isReserveLow }
  const budget = budgetOf(undefined, memory)
  const messages = new SharedMessages(budget)
  const publish = (clients: readonly Client[], bytes: Uint8Array = MESSAGE): void => {
    const message = messages.add(bytes)
    for (const { outbox, subscription } of clients) outbox.add(subscription, message)
    message.release()
    for (const client of clients) client.endTurn()
  }
  const slowClients = (count: number): Client[] => {
    const clients = Array.from({ length: count }, () => Object.assign(new Client(budget), { isSlow: true }))
    publish(clients)
    return clients
  }
  return { budget, publish, slowClients }
}

it.for([
  [false, 48 * MIB + 100 * 128 * 1024],
  [true, 8 * MIB + 100 * 16 * 1024],
] as const)(
  'fast clients get all messages when slow ones have used the budget (memory is short: %s)',
  ([isShort, bytesMax]) => {
    const { budget, publish, slowClients } = nodeWith(isShort)
    const [slow, quick] = [slowClients(100), new Client(budget)]
    for (let n = 0; n < 20; n++) for (const client of [...slow, quick]) publish([client])
    expect(slow.filter(({ subscription }) => subscription.lost === 0)).toEqual([])
    expect([quick.sent.length, quick.subscription.lost]).toEqual([20, 0])
    expect(budget.messageBytes).toBeLessThan(bytesMax)
    for (const { outbox } of slow) outbox.close()
    expect(budget.messageBytes).toBe(0)
  },
)

it.for([1, 4, 5, 12, 32])('%i slow clients can queue as much on a full node as on an empty one', (count) => {
  const [onFull, onEmpty] = [true, false].map((isShort) => {
    const { budget, publish, slowClients } = nodeWith(isShort)
    const slow = slowClients(count)
    for (let n = 0; n < 100; n++) for (const client of slow) publish([client])
    return budget.messageBytes / MIB
  })
  expect(onFull).toBe(onEmpty)
  expect(onFull).toBeGreaterThan(Math.min(3.9 * count, Math.max(15.9, 12 + count / 2)))
})

it.for([
  { clientCount: 7, streamCount: 1000, mibMax: 16.1 },
  { clientCount: 40, streamCount: 400, mibMax: 35 },
  { clientCount: 300, streamCount: 0, mibMax: 48 + 300 / 8 },
])(
  '$clientCount slow clients beside $streamCount slow gRPC streams queue less than $mibMax MiB on an empty node',
  ({ clientCount, streamCount, mibMax }) => {
    const { budget, publish, slowClients } = nodeWith()
    for (let left = streamCount; left > 0; left--) budget.noteQueue('streams', 0, 100_000)
    const slow = slowClients(clientCount)
    for (let n = 0; n < 70; n++) for (const client of slow) publish([client])
    expect(budget.messageBytes / MIB).toBeLessThan(mibMax)
  },
)

it('messages are rationed only while many clients lag', () => {
  const { budget, publish, slowClients } = nodeWith(true)
  const slow = slowClients(34)
  publish(slow)
  const [closed, drained] = slow as [Client, Client]
  closed.outbox.close()
  expect(budget.isRationed).toBe(true)
  drained.outbox.drained()
  expect(budget.isRationed).toBe(false)
})

it('a message for many slow clients counts once', () => {
  const { budget, publish, slowClients } = nodeWith(true)
  const slow = slowClients(500)
  for (let n = 0; n < 50; n++) publish(slow)
  expect(slow.filter(({ subscription }) => subscription.lost > 0)).toEqual([])
  expect(budget.messageBytes).toBeLessThan(5 * MIB)
})

it('a message that is queued for a slow client is copied out of its original buffer', () => {
  const { publish, slowClients } = nodeWith()
  const [client] = slowClients(1) as [Client]
  const buffer = new Uint8Array(100_000).fill(1)
  publish([client], buffer.subarray(0, 2))
  buffer.fill(2)
  client.outbox.drained()
  expect([...(client.sent[1]?.subarray(-2) ?? [])]).toEqual([1, 1])
})

it.for([
  ['has its own buffer is not copied', new Uint8Array(60_000), 0],
  ['shares its buffer is copied once', new Uint8Array(60_000).subarray(0, 2000), 1],
] as const)('for many slow clients, a message that %s', ([, message, copies]) => {
  const { publish, slowClients } = nodeWith()
  const slice = vi.spyOn(message, 'slice')
  publish(slowClients(12), message)
  expect(slice).toHaveBeenCalledTimes(copies)
})

it('a client is notified of a lost message, even if no further message is published', () => {
  const { budget, publish } = nodeWith()
  const client = new Client(budget)
  budget.messageBytes = budget.publishedBytesMax
  publish([client], new Uint8Array(200_000))
  expect(client.sent).toHaveLength(1)
  const r = new ByteReader(client.sent[0] as Uint8Array)
  expect([r.uint8(), r.varint(), r.varint(), r.remaining]).toEqual([expect.any(Number), 7, 1, 0])
})

it.for(['watch', 'subscribe'] as const)(
  'paused gRPC streams (%s) take no room from a subscriber',
  (method) => {
    const { budget, publish } = nodeWith(true)
    const client = new Client(budget)
    budget.streamBytes[method] = 2 * budget.messageBytesMax
    budget.messageBytes = budget.streamBytes[method]
    publish([client], new Uint8Array(200_000))
    client.endTurn()
    expect(client.subscription.lost).toBe(0)
    expect(Buffer.concat(client.sent).length).toBeGreaterThan(200_000)
  },
)
