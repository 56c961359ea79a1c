import * as fc from 'fast-check'
import { expect, it, vi } from 'vitest'
import { RawValue } from '../../../src/client/codecs/raw-value.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { HEAP_ALLOCATOR } from '../../../src/kernel/memory/process-memory.ts'
import { TransferBudget, type TransferKind } from '../../../src/kernel/memory/transfer-budget.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { Gateway } from '../../../src/node/gateway/gateway.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

const MIB = 1024 * 1024
/**
 * The number of bytes by which small value transfers may exceed the memory threshold `fullBytes` while a large value is
 * being transferred.
 */
const SHARED_BYTES = 12 * MIB

/**
 * Creates a model of a node's memory. Each time the model measures its memory, it evicts up to 4 MiB of entries. A
 * running transfer uses three times the size of its value.
 */
function nodeWith(engineMib: number) {
  const time = new VirtualTime()
  const memory = new MemoryAccount(256 * MIB, 0.9, HEAP_ALLOCATOR)
  let restBytes = 70 * MIB
  const sample = (): void => {
    memory.add('engine', -Math.min(4 * MIB, Math.max(0, memory.busyBytes - memory.highBytes)))
    memory.observe(memory.held('engine') + restBytes)
  }
  memory.add('engine', engineMib * MIB)
  sample()
  const process = { sample, collect: sample }
  const budget = new TransferBudget({
    memory,
    process,
    clock: time,
    scheduler: time,
    valueBytesMax: 16 * MIB,
  })
  /** @returns the memory of the process during the transfer */
  const transfer = async (kind: TransferKind, bytes: number, ms: number): Promise<number> => {
    const ending = new AbortController()
    await budget.take(kind, ending.signal, bytes)
    restBytes += 3 * bytes
    const processBytes = memory.held('engine') + restBytes
    await sleep(time, ms)
    restBytes -= 3 * bytes
    ending.abort()
    return processBytes
  }
  return { time, memory, process, budget, transfer }
}

it("any burst of value transfers stays within the node's memory limit, and releases all reserved memory", async () => {
  const kinds = fc.constantFrom<TransferKind>('request', 'reply', 'restore')
  const transfers = fc.array(fc.tuple(kinds, fc.integer({ min: 1, max: 16 * MIB }), fc.nat(100)), {
    maxLength: 40,
    size: 'max',
  })
  await fc.assert(
    fc.property(fc.integer({ min: 0, max: 110 }), transfers, async (engineMib, burst) => {
      const { time, memory, transfer } = nodeWith(engineMib)
      const peaks = await time.until(Promise.all(burst.map((one) => transfer(...one))))
      expect(Math.max(...peaks)).toBeLessThanOrEqual(memory.fullBytes + SHARED_BYTES)
      expect(memory.expectedRestBytes).toBe(0)
    }),
  )
})

it('a node with full memory sends many 1 MiB replies without evicting entries', async () => {
  const { time, memory, transfer } = nodeWith(110)
  await time.until(Promise.all(Array.from({ length: 200 }, () => transfer('reply', MIB, 10))))
  expect(memory.held('engine')).toBe(110 * MIB)
})

it('the transfer of a small value does not wait for the stalled transfer of a large value', async () => {
  const { time, budget, transfer } = nodeWith(110)
  await time.until(budget.take('request', new AbortController().signal, 16 * MIB))
  await expect(time.until(transfer('request', MIB, 1), 100)).resolves.toBeLessThan(256 * MIB)
})

it('a node refuses to return several large values in one call only if its memory is full', async () => {
  const takeTwice = ({ time, budget }: ReturnType<typeof nodeWith>) => {
    const { signal } = new AbortController()
    return time.until(
      budget.take('reply', signal, 10 * MIB).then(() => budget.take('reply', signal, 10 * MIB)),
    )
  }
  await takeTwice(nodeWith(0))
  await expect(takeTwice(nodeWith(110))).rejects.toMatchObject({ code: 'VALUE_TOO_LARGE' })
})

it('the queue behind a stalled value transfer has a limited length and a limited wait', async () => {
  const { time, budget } = nodeWith(110)
  const take = ({ signal } = new AbortController()) =>
    budget.take('request', signal, 4 * MIB, 4 * MIB).catch(({ code }) => code)
  await take()
  const cancellation = new AbortController()
  const waits = [take(cancellation), take()]
  expect(await take()).toBe('OVERLOADED')
  cancellation.abort()
  expect(await time.until(Promise.all(waits))).toEqual(['ABORTED', 'OVERLOADED'])
})

/** Begins a reply on a connection. A slow caller never reads it, and holds its memory until it is cancelled. */
function replyTo({ budget }: ReturnType<typeof nodeWith>, connection: object, bytes: number, isSlow = true) {
  const call = new AbortController()
  budget.setCaller(call.signal, { connection, isAwaited: () => isSlow, cancel: () => call.abort() })
  return {
    call,
    granted: budget.take('reply', call.signal, bytes).catch(({ code }) => {
      call.abort()
      return code
    }),
  }
}

it('the replies that one connection leaves unread do not delay the small replies of another', async () => {
  const node = nodeWith(110)
  const frozen = {}
  const unread = Array.from({ length: 20 }, () => replyTo(node, frozen, MIB))
  await node.time.advance(10_000)
  expect(await replyTo(node, {}, MIB, false).granted).toBeUndefined()
  expect(unread.filter(({ call }) => call.signal.aborted)).toEqual([])
})

it('stalled calls are cancelled when a large reply of another connection waits for them', async () => {
  const node = nodeWith(110)
  const frozen = {}
  const unread = Array.from({ length: 200 }, () => replyTo(node, frozen, MIB))
  expect(await node.time.until(replyTo(node, {}, 10 * MIB, false).granted, 3000)).toBeUndefined()
  expect(unread.every(({ call }) => call.signal.aborted)).toBe(true)
})

it('the waiting calls of a stalled connection are refused when they may hold up a call of another', async () => {
  const node = nodeWith(110)
  const frozen = {}
  const unread = Array.from({ length: 20 }, () => replyTo(node, frozen, MIB))
  node.budget.setCaller(new AbortController().signal, { connection: {}, isAwaited: () => false, cancel() {} })
  expect(await node.time.until(unread[19]?.granted as Promise<unknown>, 2000)).toBe('OVERLOADED')
})

it('a call that holds no memory does not keep a large reply from being the oldest', async () => {
  const node = nodeWith(110)
  await replyTo(node, {}, 0).granted
  expect(await node.time.until(replyTo(node, {}, 10 * MIB, false).granted, 1000)).toBeUndefined()
})

it('GetAndDelete waits for memory before it deletes, and never afterwards', async () => {
  const { time, budget } = nodeWith(110)
  const holders = [new AbortController(), new AbortController()]
  for (const { signal } of holders) budget.add('reply', signal, 3 * MIB)
  let deletions = 0
  const getAndDelete = async () => ++deletions && new RawValue(0, new Uint8Array(5 * MIB))
  const gateway = new Gateway(async () => ({ getAndDelete }) as never, 16 * MIB, budget)
  const request = { region: '', key: 'k', durability: 'DURABILITY_UNSPECIFIED' } as never
  const reply = gateway.getAndDelete(request, { signal: new AbortController().signal, timeoutMs: undefined })
  await time.advance(1000)
  expect(deletions).toBe(0)
  holders[1]?.abort()
  expect((await time.until(reply, 1000)).found).toBe(true)
})

it.each([1000, 8193, 10_000])('a Scan with limit %i makes a full node collect no garbage', async (limit) => {
  const { time, budget, process } = nodeWith(110)
  const collect = vi.spyOn(process, 'collect')
  const gateway = new Gateway(async () => ({ scan: () => ['key'] }) as never, 16 * MIB, budget)
  const call = { signal: new AbortController().signal, timeoutMs: undefined }
  const reply = gateway.scan({ region: '', pattern: '', cursor: '', limit }, call)
  expect((await time.until(reply, 1000)).keys).toEqual(['key'])
  expect(collect).not.toHaveBeenCalled()
})
