/**
 * An application process that writes to a region with a store, flushes the region, and keeps a journal of its writes.
 */

import { unlinkSync, writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import type { CacheError, DataStore, StoredCache, StoreRow } from '../../../src/index.ts'
import { nowMs } from '../monotonic.ts'
import { serveMethods } from '../remote-process.ts'
import { FAILED, lengthOf, openJournal, UNKNOWN } from './journal.ts'
import { keyOf, openClient, openTable, type Row, rowOf } from './table.ts'
import type { Load, WriterMethods, WriterSettings } from './writers.ts'

/** One write in this many is a delete. */
const DELETE_EVERY = 20
/**
 * The limit on catch-up bursts. A writer that falls behind its target rate makes up for at most this many milliseconds
 * of missed writes.
 */
const BURST_MS = 200

interface Opened {
  readonly settings: WriterSettings
  readonly region: StoredCache<Row>
  readonly record: ReturnType<typeof openJournal>
}

let opened: Opened | undefined
let isStopped = false
let overtaken: Promise<number> = Promise.resolve(0)

async function open(settings: WriterSettings): Promise<Opened> {
  const table = await openTable(settings.database, settings.region)
  const store: DataStore<Row> = {
    load: (keys, signal) => table.load(keys, signal),
    generation: (owner, signal) => table.generation(owner, signal),
    async write(rows, signal) {
      if (!takeRequest(settings.pauseRequest)) return table.write(rows, signal)
      writeFileSync(settings.pauseNotice, String(process.pid))
      process.kill(process.pid, 'SIGSTOP')
      overtaken = writeLate(table, rows)
      await overtaken
    },
  }
  const cache = await openClient(settings.nodes)
  const region = cache.region<Row>(settings.region, { store, ...settings.timing })
  region.on('storeError', () => {}) // expected while the database is down
  return { settings, region, record: openJournal(settings.journal) }
}

/**
 * Claims the test's request that one writer process pause itself. The request is a file, which only one process can
 * delete. Returns whether this process has deleted the file.
 */
function takeRequest(file: string): boolean {
  try {
    unlinkSync(file)
    return true
  } catch {
    return false
  }
}

/**
 * Writes an old batch although its abort signal has fired, as if the batch had been delayed in transit. The store must
 * then rely on the rows' version stamps alone to keep the batch from overwriting newer rows.
 * @returns how many keys of the batch already had a newer row
 */
async function writeLate(table: Required<DataStore<Row>>, rows: readonly StoreRow<Row>[]): Promise<number> {
  const { signal } = new AbortController()
  const keys = rows.map(({ key }) => key)
  // Retry once, because a database connection may have been closed during the pause.
  const stored = await table.load(keys, signal).catch(() => table.load(keys, signal))
  await table.write(rows, signal)
  return rows.filter(({ key, value }) => value && (stored.get(key)?.startMs ?? 0) > value.startMs).length
}

async function write({ settings, region, record }: Opened, load: Load): Promise<void> {
  const { keys, journal } = settings
  let next = lengthOf(journal)
  let dueMs = 0
  const work = async (): Promise<void> => {
    while (!isStopped && next < load.until) {
      if (dueMs > nowMs()) {
        await sleep(10)
        continue
      }
      dueMs = Math.max(dueMs, nowMs() - BURST_MS) + 1000 / load.perSecond
      const index = next++
      const key = keys[index % keys.length] as number
      const begun = { key, isDeletion: index % DELETE_EVERY === 1, startMs: nowMs(), endMs: UNKNOWN }
      record(index, begun)
      const call = begun.isDeletion ? region.delete(keyOf(key)) : region.set(keyOf(key), rowOf(begun.startMs))
      const endMs = await call.then(nowMs, ({ outcome }: CacheError) =>
        outcome === 'unknown' ? UNKNOWN : FAILED,
      )
      record(index, { ...begun, endMs })
      // Read a key too, so that cache misses load rows from the database while other processes write those rows.
      if (load.reads) await region.get(keyOf(keys[(index + 1) % keys.length] as number)).catch(() => {})
    }
  }
  isStopped = false
  await Promise.all(Array.from({ length: load.concurrency }, work))
}

function current(): Opened {
  if (opened === undefined) throw new Error('asked out of order')
  return opened
}

serveMethods<WriterMethods>({
  async open(settings) {
    opened = await open(settings)
  },
  write: (load) => write(current(), load),
  async stop() {
    isStopped = true
  },
  flush: () => current().region.flush(),
  overtaken: () => overtaken,
})
