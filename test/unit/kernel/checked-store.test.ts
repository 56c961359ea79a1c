import { expect, it } from 'vitest'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { CheckedStore } from '../../../src/kernel/storage/checked-store.ts'
import type { DurableStore } from '../../../src/kernel/storage/durable-store.ts'
import { MemoryStore } from '../../../src/kernel/storage/memory-store.ts'
import { SimulatedDisk } from '../../../src/testing/simulated-disk.ts'
import { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

const TIMEOUT_MS = 1000
const bytes = (value: number): Uint8Array => Uint8Array.from([value])

interface Bench {
  readonly time: VirtualTime
  readonly disk: SimulatedDisk
  readonly store: DurableStore
  put(value: number, key?: string): Promise<void>
  /** Simulates a crash that loses all unsynced writes, and opens a new store on the same disk. */
  restart(): DurableStore
}

function bench(seed = 1): Bench {
  const time = new VirtualTime()
  const host = new SimulatedHost('a', time)
  const disk = new SimulatedDisk(host, new SeededRandom(seed))
  const open = (): CheckedStore =>
    new CheckedStore({ scheduler: host, timeoutMs: TIMEOUT_MS, place: 'the disk', open: () => disk.mount() })
  const store = open()
  return {
    time,
    disk,
    store,
    put: (value, key = 'k') => store.write([{ key, value: bytes(value) }], { sync: true }),
    restart: () => {
      disk.crash(0)
      host.crash()
      return open()
    },
  }
}

it.each(['failWrite', 'failSync'] as const)(
  'CheckedStore makes writes durable again after a disk error (%s)',
  async (fail) => {
    for (let seed = 1; seed < 20; seed++) {
      const { time, disk, put, restart } = bench(seed)
      await time.until(put(1))
      disk[fail]()
      await expect(time.until(put(2))).rejects.toMatchObject({ code: 'INTERNAL' })
      for (let value = 3; value < 10; value++) await time.until(put(value))
      expect(await time.until(restart().get('k'))).toEqual(bytes(9))
    }
  },
)

it('CheckedStore rejects writes while the disk is full, and recovers without a restart', async () => {
  const { time, disk, store, put } = bench()
  await time.until(put(1))
  disk.full = true
  for (let value = 2; value < 5; value++)
    await expect(time.until(put(value))).rejects.toThrow('the disk is full')
  disk.full = false
  expect(await time.until(store.get('k'))).toEqual(bytes(1))
  await time.until(put(5))
  expect(await time.until(store.get('k'))).toEqual(bytes(5))
})

it('CheckedStore waits for a timed-out write to finish before starting the next write', async () => {
  const { time, disk, put, restart } = bench()
  await time.until(put(1))
  disk.hangs = true
  await expect(time.until(put(2))).rejects.toThrow('writing the disk took over 1000 ms')
  // This write waits for the hanging write, and times out too.
  await expect(time.until(put(3))).rejects.toThrow('took over')
  const waiting = put(4)
  disk.hangs = false
  await time.until(waiting)
  await time.advance(10_000)
  expect(await time.until(restart().get('k'))).toEqual(bytes(4))
})

it('CheckedStore writes in call order, and combines waiting writes into one batch', async () => {
  const { time, disk, put, restart } = bench()
  await time.until(put(0))
  const before = disk.syncs
  const writes = Array.from({ length: 100 }, (_, i) => put(i, i % 2 === 0 ? 'even' : 'odd'))
  await time.until(Promise.all(writes))
  expect(disk.syncs - before).toBeLessThanOrEqual(2)
  const next = restart()
  expect([await time.until(next.get('even')), await time.until(next.get('odd'))]).toEqual([
    bytes(98),
    bytes(99),
  ])
})

it('CheckedStore rewrites data that the disk has lost before it confirms new writes', async () => {
  const { time, disk, store, put } = bench()
  await time.until(put(1, 'a'))
  await time.until(put(2, 'b'))
  disk.damage('a', () => bytes(7))
  disk.failWrite()
  await expect(time.until(put(3, 'b'))).rejects.toThrow('half way')
  await expect(time.until(put(4, 'b'))).rejects.toThrow('the disk lost confirmed writes (a)')
  await time.until(put(5, 'b'))
  expect(await time.until(store.get('a'))).toEqual(bytes(1))
})

it('CheckedStore can be closed while it is opening, and leaves no underlying store open', async () => {
  const time = new VirtualTime()
  let open = 0
  const store = new CheckedStore({
    scheduler: new SimulatedHost('a', time),
    timeoutMs: TIMEOUT_MS,
    place: 'the disk',
    open: async () => {
      await new Promise<void>((resolve) => time.after(3 * TIMEOUT_MS, resolve))
      open++
      const memory = new MemoryStore()
      return {
        get: (key) => memory.get(key),
        entries: (prefix) => memory.entries(prefix),
        write: (changes) => memory.write(changes),
        close: async () => void open--,
      }
    },
  })
  await expect(time.until(store.open())).rejects.toThrow('opening the disk took over')
  await expect(time.until(store.close())).rejects.toThrow('closing the disk took over')
  await time.advance(10 * TIMEOUT_MS)
  expect(open).toBe(0)
  await expect(time.until(store.get('k'))).rejects.toMatchObject({ code: 'CLOSED' })
})

it('CheckedStore does not count a pause of the process towards the disk timeout', async () => {
  const time = new VirtualTime()
  const host = new SimulatedHost('a', time)
  const store = new CheckedStore({
    scheduler: host,
    timeoutMs: 10_000,
    place: 'the disk',
    open: async () => {
      for (let step = 0; step < 3; step++) await new Promise<void>((resolve) => host.after(100, resolve))
      return Object.assign(new MemoryStore(), { close: async () => {} })
    },
  })
  const opening = store.open()
  host.pause()
  await time.advance(12_000)
  host.resume()
  await expect(time.until(opening)).resolves.toBeUndefined()
})
