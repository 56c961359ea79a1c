import { randomBytes } from 'node:crypto'
import * as fc from 'fast-check'
import { expect, it, vi } from 'vitest'
import { systemScheduler } from '../../../src/adapters/system/scheduler.ts'
import { compress } from '../../../src/client/codecs/compression.ts'
import { RawValue } from '../../../src/client/codecs/raw-value.ts'
import { CacheError, type ErrorCode } from '../../../src/kernel/errors.ts'
import { Outbox } from '../../../src/node/gateway/outbox.ts'
import { SharedChanges } from '../../../src/node/gateway/shared-changes.ts'
import { FEEDS, type FeedPorts } from '../../../src/node/gateway/stream-feeds.ts'
import { Codec } from '../../../src/wire/operations.ts'
import { dataOf, type StreamReply } from '../../../src/wire/services/cache-streams.ts'
import { budgetOf } from '../../support/replicas/connection-budget.ts'

function portsWith(watch: unknown): FeedPorts {
  return {
    client: {} as FeedPorts['client'],
    watch: watch as FeedPorts['watch'],
    outbox: new Outbox(
      (_, sent) => sent(),
      budgetOf().open('client'),
      () => {},
    ),
    options: {},
    sharedChanges: new SharedChanges(),
    ended: Promise.resolve(),
    fail: () => {},
    scheduler: systemScheduler,
    valueBytesMax: 1024,
    noteAllocated: () => {},
  }
}

/**
 * Runs a watch feed on a fake client. Each call of `watch` takes the next item of `outcomes`. An error code makes the
 * call fail, and `pause` returns a watch that ends at once.
 */
async function feed(outcomes: (ErrorCode | 'pause')[]): Promise<{ code: unknown; cursors: unknown[] }> {
  const cursors: unknown[] = []
  const watch = async (_: unknown, { from }: { from?: string }): Promise<object> => {
    const outcome = outcomes[cursors.push(from) - 1] ?? 'INTERNAL'
    if (outcome !== 'pause') throw new CacheError(outcome, 'it failed')
    return Object.assign([], { cursor: 'paused' })
  }
  const ports = portsWith(watch)
  const request = { region: '', key: 'k', cursor: '', acceptLz4: false }
  return { code: await FEEDS.watch(request, ports).catch((error: CacheError) => error.code), cursors }
}

it('a node resumes a paused watch from its cursor, and retries only after transient errors', async () => {
  expect(await feed(['pause', 'TIMEOUT', 'UNAVAILABLE', 'PERMISSION_DENIED'])).toEqual({
    code: 'PERMISSION_DENIED',
    cursors: [undefined, 'paused', 'paused', 'paused'],
  })
})

it('a watch fails without a retry if its first attempt fails', async () => {
  expect(await feed(['TIMEOUT'])).toEqual({ code: 'TIMEOUT', cursors: [undefined] })
})

const VALUE_BYTES = 100_000
const NOISE = randomBytes(VALUE_BYTES / 2)
const FORMS = ['small block', 'large block', 'uncompressed'] as const
type Form = (typeof FORMS)[number]

const dataFor = (fill: number, form: Form) =>
  Buffer.alloc(VALUE_BYTES, fill).fill(NOISE, 0, form === 'large block' ? NOISE.length : 0)
const rawOf = (fill: number, form: Form = 'small block') =>
  form === 'uncompressed'
    ? new RawValue(Codec.bytes, dataFor(fill, form))
    : new RawValue(Codec.bytes | Codec.lz4, new Uint8Array(compress(dataFor(fill, form)) as Uint8Array))

/** Returns a watch that delivers these changes. Each stands for its own positions, because it has a cursor. */
function watchOf(changes: readonly object[]) {
  return {
    readPositions: {},
    *[Symbol.iterator]() {
      for (const change of changes) {
        this.readPositions = change
        yield change
      }
    },
  }
}

/** Starts a watcher that reads its own copy of each change. Its connection takes a reply only at a call of `take`. */
function watcherOf(
  name: string,
  sets: readonly { key: string; fill: number; form: Form }[],
  node: { budget: ReturnType<typeof budgetOf>; sharedChanges: SharedChanges },
  acceptLz4 = false,
) {
  const changes = sets.map(({ key, fill, form }, at) => ({
    type: 'set',
    key,
    value: rawOf(fill, form),
    cursor: name + at,
  }))
  const replies: StreamReply[] = []
  const buffers: Uint8Array[] = []
  const waiting: (() => void)[] = []
  const send = (reply: StreamReply, sent: () => void): void => {
    if ('started' in reply) sent()
    else
      waiting.push(() => {
        buffers.push(dataOf(reply))
        replies.push(structuredClone(reply))
        sent()
      })
  }
  const fed = FEEDS.watch(
    { region: '', pattern: '*', cursor: '', acceptLz4 },
    {
      ...portsWith(async () => watchOf(changes)),
      outbox: new Outbox(send, node.budget.open(name), () => {}),
      sharedChanges: node.sharedChanges,
      options: { signal: AbortSignal.abort() },
      valueBytesMax: VALUE_BYTES,
    },
  )
  return { replies, buffers, fed, take: () => waiting.shift()?.() }
}

const newNode = () => ({ budget: budgetOf(), sharedChanges: new SharedChanges() })

it.for(FORMS)('the watchers of a change share one value, which the budget counts once (%s)', async (form) => {
  const node = newNode()
  const watchers = Array.from({ length: 200 }, (_, at) =>
    watcherOf(`${at}:`, [{ key: 'k', fill: 1, form }], node),
  )
  await Promise.all(watchers.map(({ fed }) => fed))
  for (const { take } of watchers) {
    expect(Math.round(node.budget.heldBytes / VALUE_BYTES)).toBe(1)
    take()
  }
  expect(new Set(watchers.flatMap(({ buffers }) => buffers)).size).toBe(1)
  expect([node.budget.heldBytes, node.budget.messageBytes]).toEqual([0, 0])
})

it('each watcher gets its own keys, values and cursors, whichever changes it shares', async () => {
  const set = fc.record({ key: fc.constantFrom('a', 'b'), fill: fc.nat(1), form: fc.constantFrom(...FORMS) })
  const watcher = fc.record({ sets: fc.array(set, { maxLength: 4 }), acceptLz4: fc.boolean() })
  const property = fc.property(
    fc.array(watcher, { maxLength: 5 }),
    fc.array(fc.nat(4)),
    async (all, order) => {
      const node = newNode()
      const watchers = all.map(({ sets, acceptLz4 }, at) => watcherOf(`${at}:`, sets, node, acceptLz4))
      await new Promise(setImmediate)
      for (const at of order) watchers[at]?.take()
      for (const [at, { sets, acceptLz4 }] of all.entries()) {
        for (const _ of sets) watchers[at]?.take()
        const expected = sets.map(({ key, fill, form }, index) => {
          const data = new Uint8Array(acceptLz4 ? rawOf(fill, form).bytes : dataFor(fill, form))
          const value = { data, encoding: 'BYTES', lz4: acceptLz4 && form !== 'uncompressed' }
          return { change: { type: 'CHANGE_SET', key, value }, cursor: `${at}:${index}` }
        })
        expect(watchers[at]?.replies).toEqual(expected)
      }
      expect([node.budget.heldBytes, node.budget.messageBytes, node.budget.streamBytes.watch]).toEqual([
        0, 0, 0,
      ])
    },
  )
  await fc.assert(property, { numRuns: 50 })
})

it('a node remembers only the latest changes for sharing', () => {
  const changes = new SharedChanges()
  const value = new RawValue(Codec.bytes, new Uint8Array(60_000))
  const shared = Array.from({ length: 20 }, (_, at) => changes.share(`${at}`, value, false))
  expect(changes.share('19', value, false)).toBe(shared[19])
  expect(changes.share('0', value, false)).not.toBe(shared[0])
})

it.for([false, true])(
  'a cursor is not encoded while its change waits (accepts LZ4: %s)',
  async (acceptLz4) => {
    const encode = vi.fn(() => 'cursor')
    const changes = [1, 2, 3].map((fill) =>
      Object.defineProperty({ type: 'set', key: 'k', value: rawOf(fill) }, 'cursor', { get: encode }),
    )
    const outbox = new Outbox(
      () => {},
      budgetOf().open('paused'),
      () => {},
    )
    const ports = {
      ...portsWith(async () => watchOf(changes)),
      outbox,
      options: { signal: AbortSignal.abort() },
    }
    const fed = FEEDS.watch(
      { region: '', key: 'k', cursor: '', acceptLz4 },
      { ...ports, valueBytesMax: VALUE_BYTES },
    )
    await new Promise(setImmediate)
    outbox.close()
    await fed
    expect(encode).not.toHaveBeenCalled()
  },
)

it('a watcher gets a change whose value was too large to be included, and encodes each cursor once', async () => {
  const encode = vi.fn(() => 'cursor')
  const changes = [undefined, rawOf(1)].map((value) =>
    Object.defineProperty({ type: 'set', key: 'k', value }, 'cursor', { get: encode }),
  )
  const replies: StreamReply[] = []
  const outbox = new Outbox(
    (reply, sent) => replies.push(reply) && sent(),
    budgetOf().open('reader'),
    () => {},
  )
  const ports = {
    ...portsWith(async () => watchOf(changes)),
    outbox,
    options: { signal: AbortSignal.abort() },
  }
  await FEEDS.watch(
    { region: '', key: 'k', cursor: '', acceptLz4: false },
    { ...ports, valueBytesMax: VALUE_BYTES },
  )
  expect(replies[1]).toEqual({ change: { type: 'CHANGE_SET', key: 'k' }, cursor: 'cursor' })
  expect([replies.length, encode.mock.calls.length]).toEqual([3, 2])
})
