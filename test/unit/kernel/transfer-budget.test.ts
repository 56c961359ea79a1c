import fc from 'fast-check'
import { expect, it } from 'vitest'
import { MemoryAccount } from '../../../src/kernel/memory-account.ts'
import { HEAP_ALLOCATOR } from '../../../src/kernel/process-memory.ts'
import { sleep } from '../../../src/kernel/sleep.ts'
import { TransferBudget, type TransferKind } from '../../../src/kernel/transfer-budget.ts'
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
  const budget = new TransferBudget({
    memory,
    process: { sample, collect: sample },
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
  return { time, memory, budget, transfer }
}

it("any burst of value transfers stays within the node's memory limit, and releases all reserved memory", async () => {
  const kinds = fc.constantFrom<TransferKind>('request', 'reply', 'restore')
  const transfers = fc.array(fc.tuple(kinds, fc.integer({ min: 1, max: 16 * MIB }), fc.nat(100)), {
    maxLength: 40,
    size: 'max',
  })
  await fc.assert(
    fc.asyncProperty(fc.integer({ min: 0, max: 110 }), transfers, async (engineMib, burst) => {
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
