/** Golden samples of snapshots and backups, as they are stored on disks and in buckets. */

import {
  type BackupBeginning,
  type BackupManifest,
  beginningName,
  findDescribed,
  manifestName,
  type PartRecord,
  writeDescribed,
} from '../../../src/backup/backup-manifest.ts'
import { ChunkPool } from '../../../src/backup/chunk-pool.ts'
import { writePart } from '../../../src/backup/part-writer.ts'
import { type Engine, EntryDraft, Freshness, HASH_END } from '../../../src/engine/engine.ts'
import type { RegionId } from '../../../src/kernel/ids.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { WorkScheduler } from '../../../src/kernel/timing/work-scheduler.ts'
import type { StorageKeys } from '../../../src/security/storage-keys.ts'
import { type Compression, withKeys } from '../../../src/snapshot/compression.ts'
import { Pace } from '../../../src/snapshot/pace.ts'
import { SnapshotLibrary } from '../../../src/snapshot/snapshot-library.ts'
import type { SnapshotStore } from '../../../src/snapshot/snapshot-store.ts'
import type { SnapshotSource } from '../../../src/snapshot/snapshot-writer.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import type { RegionRecord } from '../../../src/topology/topology.ts'
import { MemoryStore } from '../../support/backup/memory-store.ts'
import { Collector, type Content, contentOf, newEngine } from '../../support/snapshots/snapshot-world.ts'
import type { Sample } from './golden-file.ts'

const AT_MS = 1_704_067_200_000
const PAGE_HASH = 0x0102_0304
const LARGE_BYTES = 70_000
const CLUSTER_ID = '00112233445566778899aabbccddeeff'
/** Disables compression, because the compressed bytes could change with the compression library. */
const noCompression: Compression = { pack: async () => undefined, unpack: async (bytes) => bytes }
const region: RegionRecord = {
  regionId: 1 as RegionId,
  name: 'sessions',
  group: 'default',
  sizeBytes: 0,
  maxEntries: 0,
  ttlMs: 0,
  policy: 'lru',
  durability: 'quorum',
  read: 'primary',
  minInSync: 1,
}

/** An in-memory snapshot store whose operations take no time, so that the written bytes do not depend on timing. */
class OrderedStore implements SnapshotStore {
  readonly values: Map<string, Uint8Array>

  constructor(values: Iterable<readonly [string, Uint8Array]> = []) {
    this.values = new Map(values)
  }

  async get(key: string): Promise<Uint8Array | undefined> {
    return this.values.get(key)
  }

  async firstKey(from: string, to: string): Promise<string | undefined> {
    return this.#keys(from, to)[0]
  }

  async *read(from: string, to: string): AsyncIterable<readonly [string, Uint8Array]> {
    for (const key of this.#keys(from, to)) yield [key, this.values.get(key) as Uint8Array]
  }

  async write(changes: Parameters<SnapshotStore['write']>[0]): Promise<void> {
    for (const { key, value } of changes)
      if (value === undefined) this.values.delete(key)
      else this.values.set(key, value.slice())
  }

  async clear(from: string, to: string): Promise<void> {
    for (const key of this.#keys(from, to)) this.values.delete(key)
  }

  async checkRoom(): Promise<void> {}

  async compact(): Promise<void> {}

  async close(): Promise<void> {}

  #keys(from: string, to: string): string[] {
    return [...this.values.keys()].filter((key) => key >= from && key < to).sort()
  }
}

type SampleFormat = 1 | 2 | 5 | 6 | 7

/**
 * Returns an engine that holds the sample entries for a snapshot.
 * @param format the snapshot format whose features the entries use. Format 2 adds an entry with a grace period and an
 * invalidated tag. Format 5 adds the logical timestamps (stamps) that order writes and tag invalidations. Format 6 adds
 * an unfinished `clear`, and format 7 an entry with a recorded time to live.
 */
function filledEngine(format: SampleFormat = 1): Engine {
  const engine = newEngine()
  engine.addPartition(3)
  engine.setPrimary(3, true)
  const put = (key: string, fields: Partial<EntryDraft>, value: Uint8Array): void => {
    const draft = new EntryDraft().clear()
    Object.assign(draft, fields)
    draft.partition = 3
    draft.regionId = 1
    draft.key = Buffer.from(key)
    draft.keyEnd = key.length
    draft.hash = engine.hashKey(1, draft.key, 0, draft.keyEnd)
    draft.createdAtMs = AT_MS
    draft.versionEpoch = 2
    const large = value.length > 65_536 ? engine.newLargeValue(value.length) : undefined
    large?.append(value, 0, value.length)
    if (large === undefined) {
      draft.value = value
      draft.valueEnd = value.length
    } else {
      draft.large = large
    }
    engine.put(draft)
    large?.release()
  }
  const tags = Buffer.from('\x04news\x05sport')
  if (format === 5) engine.invalidationStamps.stampTags([PAGE_HASH], 0, 0)
  put(
    'plain',
    { codec: 3, versionSequence: 300, stamp: engine.invalidationStamps.highest },
    Buffer.from('hello'),
  )
  put(
    'full',
    {
      codec: 1,
      versionSequence: 301,
      expiresAtMs: AT_MS + 60_000_000,
      tags,
      tagCount: 2,
      tagsEnd: tags.length,
    },
    Uint8Array.of(0xc0),
  )
  if (format === 2) {
    const graceful = {
      expiresAtMs: AT_MS + 90_000_000,
      graceMs: 30_000_000,
      tags,
      tagCount: 2,
      tagsEnd: tags.length,
    }
    put('graceful', { codec: 3, versionSequence: 299, ...graceful }, Buffer.from('stale later'))
    const tag = Buffer.from('news')
    engine.tags.invalidate(3, { regionId: 1, tag, sequence: 300, timeMs: AT_MS, graceMaxMs: 1000 }, 0)
  }
  if (format === 7) {
    const times = { expiresAtMs: AT_MS + 90_000_000, ttlMs: 1_800_000 }
    put('touched', { codec: 3, versionSequence: 299, ...times }, Buffer.from('Ada'))
  }
  if (format === 6) engine.clears.begin(3, { regionId: 1, prefix: Buffer.from('pl'), sequence: 302 })
  put('large', { codec: 0, versionSequence: 302 }, new Uint8Array(LARGE_BYTES).fill(7))
  return engine
}

function sourceOf(engine: Engine): SnapshotSource {
  return {
    engine,
    invalidationStamps: engine.invalidationStamps,
    partitions: () => [3, 4],
    position: (partition) =>
      partition === 3 ? { partitionEpoch: 2, lastEpoch: 2, lastSequence: 302, clockMs: AT_MS } : undefined,
    regions: () => [region],
  }
}

class Bench {
  readonly time: VirtualTime = new VirtualTime()
  /** A clock with a fixed wall time, so that writing a snapshot appears to take no time. */
  readonly clock = { monotonicMs: (): number => this.time.monotonicMs(), wallMs: (): number => AT_MS }

  library(store: SnapshotStore, compression: Compression = noCompression): Promise<SnapshotLibrary> {
    return this.time.until(
      SnapshotLibrary.open({
        store,
        compression,
        clock: this.clock,
        work: new WorkScheduler(this.clock, this.time),
        random: { uint32: () => 0x0102_0304 },
        log: silentLog,
      }),
    )
  }

  async read(store: SnapshotStore, id: string): Promise<Content> {
    const content: Content = new Map()
    const library = await this.library(store)
    await this.time.until(library.read(id, 3, new Collector(content), { nowMs: AT_MS }))
    return content
  }
}

/** The prefix of a snapshot sample's name. The rest of the name is the key of the snapshot record. */
export const SNAPSHOT = 'snapshot '

/** Writes a snapshot, and returns one sample for each of its records. */
export async function snapshotSamples(format: SampleFormat = 1, keys?: StorageKeys): Promise<Sample[]> {
  const bench = new Bench()
  const store = new OrderedStore()
  const engine = filledEngine(format)
  const library = await bench.library(store, withKeys(noCompression, keys))
  const create = { clusterId: CLUSTER_ID, node: 'node-a', source: sourceOf(engine) }
  await bench.time.until(library.create(create))
  return [...store.values].map(([key, bytes]) => ({ name: `${SNAPSHOT}${key}`, bytes }))
}

/**
 * Loads a snapshot from its records with the current code. Returns the loaded entries and the entries that were
 * originally written.
 */
export async function readSnapshot(
  records: Iterable<readonly [string, Uint8Array]>,
  format: SampleFormat = 1,
): Promise<{ readonly found: Content; readonly written: Content }> {
  const bench = new Bench()
  const store = new OrderedStore(records)
  const [listed] = (await bench.library(store)).list()
  const engine = filledEngine(format)
  if (format === 2) {
    // An entry whose tag was invalidated is expected to expire at the end of its remaining grace period.
    const [hidden = 0] = engine.tags.find(3, 1, Buffer.from('news')).filter((e) => engine.graceMs(e) > 0)
    engine.setExpiry(hidden, AT_MS + 1000, 2, 299)
  }
  for (const clear of [...engine.clears.pending(3)]) engine.clears.remove(3, clear, 0, HASH_END)
  return { found: await bench.read(store, listed?.id ?? ''), written: contentOf(engine, 3) }
}

/** Loads a snapshot, and returns the keys that count as invalidated for the tag with the hash `PAGE_HASH`. */
export async function readInvalidationStamps(
  records: Iterable<readonly [string, Uint8Array]>,
): Promise<string[]> {
  const bench = new Bench()
  const library = await bench.library(new OrderedStore(records))
  const id = library.list()[0]?.id ?? ''
  const engine = newEngine()
  engine.addPartition(3)
  await bench.time.until(library.loadInvalidationStamps(id, engine.invalidationStamps))
  await bench.time.until(library.loadInto(id, 3, engine, { nowMs: AT_MS }))
  return ['plain', 'full', 'large'].filter((name) => {
    const key = Buffer.from(name)
    const entry = engine.find(3, 1, engine.hashKey(1, key, 0, key.length), key, 0, key.length)
    return (
      engine.invalidationStamps.freshness(PAGE_HASH, engine.stamp(entry), key, 0, key.length, 0) !==
      Freshness.fresh
    )
  })
}

export async function backupSamples(): Promise<Sample[]> {
  const { time, clock } = new Bench()
  const store = new MemoryStore()
  const part = await time.until(
    writePart({
      backup: 'nightly',
      part: 'part-1',
      clusterId: CLUSTER_ID,
      node: 'node-a',
      source: sourceOf(filledEngine()),
      store,
      chunks: new ChunkPool(),
      compression: noCompression,
      pace: new Pace(new WorkScheduler(clock, time)),
      clock,
      log: silentLog,
      signal: new AbortController().signal,
    }),
  )
  const named = { format: 1, name: 'nightly', clusterId: CLUSTER_ID, clusterName: 'shop', startedMs: AT_MS }
  const begun: BackupBeginning = { ...named, epoch: 300, partitionEpochs: [1, 2] }
  const manifest: BackupManifest = {
    ...named,
    epochs: [300, 301],
    partitions: 2,
    finishedMs: AT_MS + 900,
    nodes: ['node-a'],
    regions: [region],
    parts: [{ name: 'part-1', bytes: 1000, crc: 0x8000_0001, partitions: [3] }],
    entries: 3,
    rawBytes: 900,
    storedBytes: 1000,
  }
  await writeDescribed(store, beginningName('nightly'), begun)
  await writeDescribed(store, manifestName('nightly'), manifest)
  const values: Readonly<Record<string, BackupBeginning | BackupManifest | PartRecord | undefined>> = {
    [beginningName('nightly')]: begun,
    [manifestName('nightly')]: manifest,
    'nightly/parts/part-1.json': part,
  }
  return [...store.objects].map(([name, bytes]) => {
    const value = values[name]
    if (value === undefined) return { name: `backup ${name}`, bytes }
    const read = async (old: Uint8Array): Promise<unknown> => {
      const place = new MemoryStore()
      place.objects.set(name, old)
      return (await findDescribed(place, name))?.value
    }
    return { name: `backup ${name}`, bytes, read, value }
  })
}
