/** Tests that the parts of a backup reuse their buffers, and that nothing of one part shows up in another. */

import { expect, it } from 'vitest'
import { ChunkPool } from '../../../src/backup/chunk-pool.ts'
import { type PartWriterOptions, writePart } from '../../../src/backup/part-writer.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { WorkScheduler } from '../../../src/kernel/timing/work-scheduler.ts'
import type { PutOptions } from '../../../src/snapshot/backup-store.ts'
import { immediateCompression } from '../../../src/snapshot/compression.ts'
import { Pace } from '../../../src/snapshot/pace.ts'
import { WriterMemory } from '../../../src/snapshot/writer-memory.ts'
import { BackupWorld } from '../../support/backup/backup-world.ts'
import { MemoryStore } from '../../support/backup/memory-store.ts'

const PARTITIONS = [0, 1, 2, 3, 4, 5, 6]

class CountingStore extends MemoryStore {
  readonly buffers = new Set<ArrayBufferLike>()
  chunks = 0

  override put(name: string, content: AsyncIterable<Uint8Array>, options: PutOptions = {}): Promise<number> {
    const onChunkDone = (chunk: Uint8Array): void => {
      if (options.onChunkDone === undefined) return
      this.chunks++
      this.buffers.add(chunk.buffer)
      options.onChunkDone(chunk)
    }
    return super.put(name, content, { ...options, onChunkDone })
  }
}

/** Writes one part for each partition. */
async function written(
  buffersOf: () => Pick<PartWriterOptions, 'chunks' | 'memory'>,
): Promise<CountingStore> {
  const world = new BackupWorld(1, { keys: 800, valueBytesMax: 4000 })
  const { host, source } = world.snapshots
  const store = new CountingStore()
  for (const partition of PARTITIONS) {
    const part = writePart({
      backup: 'one',
      part: `part-${partition}`,
      clusterId: 'cluster',
      node: 'a',
      source: { ...source, partitions: () => [partition] },
      store: await world.open(store),
      ...buffersOf(),
      compression: immediateCompression,
      pace: new Pace(new WorkScheduler(host, host)),
      clock: host,
      log: silentLog,
      signal: new AbortController().signal,
    })
    await world.time.until(part)
  }
  return store
}

it('parts that share their buffers store the same bytes as parts with new ones, and need only a few', async () => {
  const buffers = { chunks: new ChunkPool(), memory: new WriterMemory() }
  const shared = await written(() => buffers)
  const separate = await written(() => ({ chunks: new ChunkPool() }))
  expect([...shared.objects.keys()]).toEqual([...separate.objects.keys()])
  for (const [name, bytes] of separate.objects)
    expect(Buffer.compare(shared.objects.get(name) as Uint8Array, bytes), name).toBe(0)
  expect(shared.chunks).toBeGreaterThan(3 * PARTITIONS.length)
  expect(shared.buffers.size).toBeLessThan(shared.chunks / 3)
})
