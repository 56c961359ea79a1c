/**
 * Writes one part of a backup while the node keeps serving (snapshot/snapshot-writer.ts). A part holds some of this
 * node's partitions, each consistent as of one log sequence number. The part's metadata file is written after its data
 * object, and a part without that file is ignored.
 */

import type { Clock } from '../kernel/clock.ts'
import type { Log } from '../kernel/log.ts'
import { openerFor } from '../security/storage-keys.ts'
import type { BackupStore } from '../snapshot/backup-store.ts'
import type { Compression } from '../snapshot/compression.ts'
import type { Pace } from '../snapshot/pace.ts'
import { type SnapshotProgress, type SnapshotSource, SnapshotWriter } from '../snapshot/snapshot-writer.ts'
import type { WriterMemory } from '../snapshot/writer-memory.ts'
import { type PartRecord, partDataName, partRecordName, writeDescribed } from './backup-manifest.ts'
import type { ChunkPool } from './chunk-pool.ts'
import { PartStream } from './part-stream.ts'

export interface PartWriterOptions {
  readonly backup: string
  /** Unique name of the part. */
  readonly part: string
  readonly clusterId: string
  readonly node: string
  readonly source: SnapshotSource
  readonly store: BackupStore
  /** The buffers, which the parts of a backup use one after another. */
  readonly chunks: ChunkPool
  readonly memory?: WriterMemory
  readonly compression: Compression
  readonly pace: Pace
  readonly clock: Clock
  readonly log: Log
  readonly signal: AbortSignal
  readonly onProgress?: (progress: SnapshotProgress) => void
}

/**
 * @returns the part's metadata, or undefined if no partition could be written, in which case nothing is stored
 * @throws CacheError ABORTED, or any error of the store. The part is then not included in the backup.
 */
export async function writePart(options: PartWriterOptions): Promise<PartRecord | undefined> {
  const { backup, part, clusterId, node, store, chunks, clock, signal, onProgress } = options
  const startedMs = clock.wallMs()
  const { keys } = options.compression
  const sealer = await keys?.newSealer()
  const stream = new PartStream(part, chunks, await openerFor(keys, part, sealer?.sealedWith))
  const storing = store
    .put(partDataName(backup, part), stream.content(), {
      signal,
      onChunkDone: (chunk) => chunks.release(chunk),
    })
    .catch((error: unknown) => {
      stream.fail(error)
      throw error
    })
  // Prevent an unhandled rejection. A storage error surfaces through `writer.write()` first.
  storing.catch(() => {})
  const writer = new SnapshotWriter({
    ...options,
    id: part,
    store: stream,
    base: undefined,
    sealer,
    onProgress,
  })
  let format: number
  try {
    format = (await writer.write()).format
    stream.end()
  } catch (error) {
    stream.fail(error)
    await storing.catch(() => {})
    throw error
  }
  const bytes = await storing
  const { partitions } = stream
  if (partitions.length === 0) {
    await store.delete([partDataName(backup, part)], { signal })
    return undefined
  }
  const finishedMs = clock.wallMs()
  const record: PartRecord = {
    format,
    name: part,
    clusterId,
    node,
    startedMs,
    finishedMs,
    bytes,
    partitions,
    ...(sealer === undefined ? {} : { sealedWith: sealer.sealedWith }),
  }
  await writeDescribed(store, partRecordName(backup, part), record, { signal })
  return record
}
