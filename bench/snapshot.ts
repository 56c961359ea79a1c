/**
 * Measures snapshots of one node's memory: the speed of writing and loading, the size of an incremental snapshot, and
 * the event-loop pauses. As a baseline for speed, the same entries are written in plain LevelDB batches. As a baseline
 * for pauses, an idle process shows which pauses the machine itself causes.
 *
 * With --served, the benchmark instead measures what clients see while three nodes write snapshots
 * (snapshot/served.ts).
 */

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { Level } from 'level'
import { LevelSnapshotStore } from '../src/adapters/level/level-snapshot-store.ts'
import type { lz4Compression } from '../src/adapters/lz4/lz4-compression.ts'
import { systemClock } from '../src/adapters/system/clock.ts'
import { systemRandom } from '../src/adapters/system/random.ts'
import { systemScheduler } from '../src/adapters/system/scheduler.ts'
import { Engine, EntryDraft } from '../src/engine/engine.ts'
import { silentLog } from '../src/kernel/log.ts'
import { MemoryAccount } from '../src/kernel/memory/memory-account.ts'
import { WorkScheduler } from '../src/kernel/timing/work-scheduler.ts'
import { SnapshotLibrary } from '../src/snapshot/snapshot-library.ts'
import type { SnapshotSource } from '../src/snapshot/snapshot-writer.ts'
import { CommandLine } from '../test/harness/command-line.ts'
import { type PauseFigures, Pauses } from './snapshot/pauses.ts'
import { measureServed } from './snapshot/served.ts'

const HELP = `npm run bench -- snapshot [--entries N] [--bytes N] [--partitions N] [--packable] [--folder DIR] [--json FILE]
  --entries N     entries of the node (1,000,000)
  --bytes N       bytes of a value (1000)
  --partitions N  partitions it holds (1024)
  --packable      values that shrink to about half, in place of random bytes
  --folder DIR    where to write (a folder for temporary files)
  --json FILE     also write the results there

npm run bench -- snapshot --served [--entries N] [--bytes N] [--partitions N] [--load SHARE] [--interval N] [--rate SIZE] [--build DIR] [--json FILE]
  --served        measure the reads that three nodes serve while they write snapshots
  --load SHARE    of the measured maximum, asked for all the while (0.2)
  --interval N    seconds from one snapshot of a node to its next; the nodes take turns (120)
  --rate SIZE     bytes of entries that a node writes in a second (50mb)
  --port-base N   first of the three loopback ports used (9840)
  --build DIR     the checkout whose dist is run (this one)`

const CONTROL_PROCESS = fileURLToPath(new URL('./snapshot/control-process.ts', import.meta.url))
const REGION = 1
const HASH_KEY = { low: 1, high: 2 }
const NOISE_BYTES = 4 * 1024 * 1024
const MEBIBYTE = 1024 * 1024
const MEGABYTE = 1_000_000

interface Row {
  readonly what: string
  readonly seconds: number
  readonly megabytesPerSecond: number
  readonly storedMegabytes: number
  readonly longestPauseMs: number
  readonly pausesOver5Ms: number
  readonly longestGcMs: number
  /** The longest pause of an idle control process during the same period, which shows the noise of the machine. */
  readonly controlPauseMs: number
  readonly controlOver5Ms: number
}

export async function run(args: readonly string[]): Promise<number> {
  const given = new CommandLine(args, HELP)
  if (given.has('help')) {
    console.log(HELP)
    return 0
  }
  const entries = Number(given.text('entries') ?? 1_000_000)
  const valueBytes = Number(given.text('bytes') ?? 1000)
  const partitions = Number(given.text('partitions') ?? 1024)
  const json = given.text('json')
  if (given.has('served')) {
    const figures = await measureServed({
      entries,
      valueBytes,
      partitions,
      load: Number(given.text('load') ?? 0.2),
      intervalSeconds: Number(given.text('interval') ?? 120),
      bytesPerSecond: given.text('rate') ?? '50mb',
      firstPort: Number(given.text('port-base') ?? 9840),
      build: given.path('build') ?? resolve(import.meta.dirname, '..'),
    })
    console.log(`${figures.perSecond} calls a second; snapshots took ${figures.snapshotMs.join(', ')} ms`)
    console.table({ before: figures.before, writing: figures.writing })
    console.log(figures.holds ? 'the limit holds' : 'p99 of reads is more than twice as long, and over 5 ms')
    if (json !== undefined) writeFileSync(json, `${JSON.stringify(figures, undefined, 2)}\n`)
    return figures.holds ? 0 : 1
  }
  const data = new Data(entries, valueBytes, partitions, given.has('packable'))
  const engine = data.newEngine()
  for (let i = 0; i < data.entries; i++) data.put(engine, i)
  const folder = mkdtempSync(join(given.text('folder') ?? tmpdir(), 'ringcache-bench-'))
  const control = fork(CONTROL_PROCESS, { execArgv: [] })
  try {
    await controlPauses(control)
    const rows = await measure(data, engine, folder, control)
    console.log(
      `\n${data.entries} entries of ${data.bytesPerEntry} bytes (key and value), ${data.partitions} partitions`,
    )
    console.table(rows.map((row) => ({ ...row })))
    const [plain, full, , incremental] = rows as [Row, Row, Row, Row]
    const ratios = {
      ofPlainLevelDb: full.megabytesPerSecond / plain.megabytesPerSecond,
      incrementalShare: incremental.storedMegabytes / full.storedMegabytes,
    }
    console.log(
      `a full snapshot at ${(ratios.ofPlainLevelDb * 100).toFixed(0)} % of plain LevelDB batches; ` +
        `1 % changed: ${(ratios.incrementalShare * 100).toFixed(2)} % of its bytes`,
    )
    if (json !== undefined) writeFileSync(json, `${JSON.stringify({ rows, ratios }, undefined, 2)}\n`)
  } finally {
    control.kill()
    rmSync(folder, { recursive: true, force: true })
  }
  return 0
}

/** Returns the event-loop pauses of the idle control process since the previous call. */
async function controlPauses(control: ChildProcess): Promise<PauseFigures> {
  control.send('look')
  const [figures] = (await once(control, 'message')) as [PauseFigures]
  return figures
}

async function measure(data: Data, engine: Engine, folder: string, control: ChildProcess): Promise<Row[]> {
  const rows: Row[] = []
  const time = async <T>(what: string, bytes: number, work: () => Promise<T>): Promise<[T, number]> => {
    await controlPauses(control)
    const pauses = new Pauses()
    const startMs = performance.now()
    const result = await work()
    const { longestMs, over5Ms, longestGcMs } = pauses.stop()
    const seconds = (performance.now() - startMs) / 1000
    const idle = await controlPauses(control)
    rows.push({
      what,
      seconds: round(seconds),
      megabytesPerSecond: round(bytes / MEGABYTE / seconds),
      storedMegabytes: 0,
      longestPauseMs: round(longestMs),
      pausesOver5Ms: over5Ms,
      longestGcMs: round(longestGcMs),
      controlPauseMs: round(idle.longestMs),
      controlOver5Ms: idle.over5Ms,
    })
    return [result, rows.length - 1]
  }
  const stored = (row: number, bytes: number): void => {
    rows[row] = { ...(rows[row] as Row), storedMegabytes: round(bytes / MEGABYTE) }
  }

  const plainFolder = join(folder, 'plain')
  const [plainBytes, plainRow] = await time('plain LevelDB batches of 1000', data.bytes, () =>
    data.writePlain(plainFolder),
  )
  stored(plainRow, plainBytes)
  rmSync(plainFolder, { recursive: true })

  // Import the compression module from dist, because the script of its worker thread exists only there.
  const built = new URL('../dist/adapters/lz4/lz4-compression.js', import.meta.url).href
  const lz4 = (await import(built)) as { lz4Compression: typeof lz4Compression }
  const library = await SnapshotLibrary.open({
    store: await LevelSnapshotStore.open(join(folder, 'snapshots')),
    compression: lz4.lz4Compression,
    clock: systemClock,
    work: new WorkScheduler(systemClock, systemScheduler),
    random: systemRandom,
    log: silentLog,
  })
  const options = { clusterId: 'bench', node: 'a', source: data.source(engine) }
  const [full, fullRow] = await time('full snapshot', data.bytes, () => library.create(options))
  stored(fullRow, full.storedBytes)

  const loaded = data.newEngine()
  const [, loadRow] = await time('load it', data.bytes, async () => {
    for (const partition of full.partitions)
      await library.loadInto(full.id, partition, loaded, { nowMs: systemClock.wallMs() })
  })
  stored(loadRow, full.storedBytes)
  if (loaded.stats.entries !== engine.stats.entries)
    throw new Error(`${loaded.stats.entries} entries were loaded, of ${engine.stats.entries}`)

  for (let i = 0; i < data.entries; i += 100) data.put(engine, i)
  const [incremental, incrementalRow] = await time(
    'incremental snapshot, 1 % changed',
    data.bytes / 100,
    () => library.create(options),
  )
  stored(incrementalRow, incremental.storedBytes)
  const [{ problems }, verifyRow] = await time('verify it, with its base', data.bytes, () =>
    library.verify(incremental.id),
  )
  stored(verifyRow, full.storedBytes + incremental.storedBytes)
  if (problems.length > 0) throw new Error(`${problems.length} partitions are damaged`)
  await library.close()
  return rows
}

/** Generates the benchmark's entries, and writes them to an engine or to a plain LevelDB folder. */
class Data {
  readonly entries: number
  readonly partitions: number
  readonly #valueBytes: number
  readonly #noise: Buffer
  readonly #draft: EntryDraft = new EntryDraft()
  #sequence = 0

  constructor(entries: number, valueBytes: number, partitions: number, packable: boolean) {
    this.entries = entries
    this.partitions = partitions
    this.#valueBytes = valueBytes
    this.#noise = Buffer.alloc(NOISE_BYTES)
    let x = 0x2545f491
    for (let i = 0; i < NOISE_BYTES; i++) {
      x ^= x << 13
      x ^= x >>> 17
      x ^= x << 5
      this.#noise[i] = packable && (i & 64) !== 0 ? 0x20 : x
    }
  }

  get bytesPerEntry(): number {
    return this.#valueBytes + keyOf(0).length
  }

  get bytes(): number {
    return this.entries * this.bytesPerEntry
  }

  newEngine(): Engine {
    const engine = new Engine({ hashKey: HASH_KEY, memory: new MemoryAccount(64 * 1024 * MEBIBYTE) })
    engine.addRegion(REGION, { policy: 'lru' })
    for (let partition = 0; partition < this.partitions; partition++) {
      engine.addPartition(partition)
      engine.setPrimary(partition, true)
    }
    return engine
  }

  put(engine: Engine, i: number): void {
    const draft = this.#draft.clear()
    draft.partition = (i * 7919) % this.partitions
    draft.regionId = REGION
    draft.key = keyOf(i)
    draft.keyEnd = draft.key.length
    draft.hash = engine.hashKey(REGION, draft.key, 0, draft.keyEnd)
    draft.value = this.#noise
    draft.valueStart = this.#valueStart(i)
    draft.valueEnd = draft.valueStart + this.#valueBytes
    draft.versionEpoch = 1
    draft.versionSequence = ++this.#sequence
    draft.createdAtMs = 1_800_000_000_000
    engine.put(draft)
  }

  source(engine: Engine): SnapshotSource {
    return {
      engine,
      partitions: () => engine.partitions(),
      position: () => ({ partitionEpoch: 1, lastEpoch: 1, lastSequence: this.#sequence, clockMs: 0 }),
      regions: () => [],
    }
  }

  /**
   * Writes all entries directly to LevelDB as a baseline, 1000 per batch, and syncs the last batch.
   * @returns the bytes of keys and values written
   */
  async writePlain(folder: string): Promise<number> {
    const db = new Level<Uint8Array, Uint8Array>(folder, {
      keyEncoding: 'view',
      valueEncoding: 'view',
    })
    await db.open()
    for (let from = 0; from < this.entries; from += 1000) {
      const batch = []
      for (let i = from; i < Math.min(this.entries, from + 1000); i++) {
        const start = this.#valueStart(i)
        const value = this.#noise.subarray(start, start + this.#valueBytes)
        batch.push({ type: 'put' as const, key: keyOf(i), value })
      }
      await db.batch(batch, { sync: from + 1000 >= this.entries })
    }
    await db.close()
    return this.bytes
  }

  #valueStart(i: number): number {
    return (i * 4099) % (NOISE_BYTES - this.#valueBytes)
  }
}

function keyOf(i: number): Buffer {
  return Buffer.from(`user:${String(i).padStart(9, '0')}`)
}

function round(value: number): number {
  return Math.round(value * 100) / 100
}
