/**
 * Controls the application processes that write to one region and its database table, and compares the region and the
 * table with the processes' journals.
 */

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { nowMs } from '../monotonic.ts'
import { DirectNetwork } from '../network/direct-network.ts'
import { RemoteProcess } from '../remote-process.ts'
import { resultOf } from '../run-command.ts'
import { judge, lengthOf, readJournal, type Verdict } from './journal.ts'
import { type DatabaseAccess, keyOf, openClient, openTable, type Row } from './table.ts'

export interface Target {
  readonly nodes: readonly string[]
  readonly database: DatabaseAccess
  /** The name of the region, which is also the name of the table. */
  readonly region: string
  /** Options of the region, in milliseconds. */
  readonly timing: { readonly flushInterval?: number; readonly storeTimeout?: number }
}

export interface WriterSettings extends Target {
  /** The key of each write, as a number that `keyOf` turns into a cache key. The list repeats after its end. */
  readonly keys: Uint32Array
  readonly journal: string
  /**
   * The paths of the two files that coordinate a pause. The process that deletes `pauseRequest` writes its process id
   * to `pauseNotice`, and suspends itself before writing its next batch.
   */
  readonly pauseRequest: string
  readonly pauseNotice: string
}

/** The load that each writer process generates. */
export interface Load {
  /** The process stops writing when its journal holds this many writes. */
  readonly until: number
  readonly perSecond: number
  readonly concurrency: number
  /** Whether a read follows each write. */
  readonly reads: boolean
}

export interface WriterMethods {
  open: { params: WriterSettings; result: undefined }
  write: { params: Load; result: unknown }
  stop: { params: null; result: undefined }
  flush: { params: null; result: unknown }
  overtaken: { params: null; result: number }
}

export interface Comparison extends Verdict {
  /**
   * The number of keys that have an entry in the cache. `differing` lists the keys whose entry differs from the row.
   */
  readonly cached: number
  readonly differing: readonly number[]
}

const WRITER_PROCESS = fileURLToPath(new URL('./writer-process.ts', import.meta.url))
const WAIT_MS_MAX = 180_000
const READ_BATCH = 1000

export class Writers implements AsyncDisposable {
  readonly #folder = mkdtempSync(join(tmpdir(), 'ringcache-writers-'))
  readonly #target: Target
  readonly #settings: readonly WriterSettings[]
  /** The writer processes. A killed process leaves undefined at its index. */
  readonly #processes: (RemoteProcess<WriterMethods> | undefined)[] = []

  /** @param keys for each process, the keys of its writes */
  constructor(target: Target, keys: readonly Uint32Array[]) {
    const pauseRequest = join(this.#folder, 'pause-request')
    const pauseNotice = join(this.#folder, 'pause-notice')
    this.#target = target
    this.#settings = keys.map((own, at) => {
      return { ...target, keys: own, journal: join(this.#folder, `journal-${at}`), pauseRequest, pauseNotice }
    })
  }

  /** The number of writes that all processes together have begun. */
  get written(): number {
    return this.#settings.reduce((sum, { journal }) => sum + lengthOf(journal), 0)
  }

  /** Starts the processes that are not running. Each process continues after the last write in its journal. */
  async start(): Promise<void> {
    const startOne = async (settings: WriterSettings, at: number): Promise<void> => {
      if (this.#processes[at] !== undefined) return
      this.#processes[at] = new RemoteProcess(new DirectNetwork(0), `writer ${at + 1}`, WRITER_PROCESS)
      await this.#processes[at].call('open', settings)
    }
    await Promise.all(this.#settings.map(startOne))
  }

  /** Resolves when each process has made its writes, or was stopped or killed. */
  async write(load: Load): Promise<void> {
    const writeOne = async (one: RemoteProcess<WriterMethods> | undefined, at: number): Promise<void> => {
      await one?.call('write', load).catch((error: unknown) => {
        if (this.#processes[at] === one) throw error
      })
    }
    await Promise.all(this.#processes.map(writeOne))
  }

  /** Makes all processes stop issuing writes. */
  async stop(): Promise<void> {
    await Promise.all(this.#processes.map((one) => one?.call('stop', null)))
  }

  /** Kills the writer process at index `at` with SIGKILL. */
  async kill(at: number): Promise<void> {
    const one = this.#processes[at]
    this.#processes[at] = undefined
    await one?.[Symbol.asyncDispose]()
  }

  /**
   * Suspends the next process that is about to flush a batch (SIGSTOP) until `meanwhile` has finished. The resumed
   * process then writes that batch.
   * @returns how many keys of the batch had a newer row by then
   */
  async pauseFlusher(meanwhile: () => Promise<void>): Promise<number> {
    const { pauseRequest, pauseNotice } = this.#settings[0] as WriterSettings
    const pausedPid = (): number => Number(readFileSync(pauseNotice, 'utf8'))
    writeFileSync(pauseNotice, '')
    writeFileSync(pauseRequest, '')
    await waitUntil('a flusher has a batch', () => pausedPid() > 0)
    try {
      await meanwhile()
    } finally {
      process.kill(pausedPid(), 'SIGCONT')
    }
    const counts = await Promise.all(this.#processes.map((one) => one?.call('overtaken', null)))
    return counts.reduce<number>((sum, count = 0) => sum + count, 0)
  }

  /** Asks all processes to flush, and resolves as soon as the first flush succeeds. */
  async flush(): Promise<void> {
    await Promise.any(this.#processes.flatMap((one) => one?.call('flush', null) ?? []))
  }

  /** Waits until the processes have flushed all pending writes in the background. */
  async rest(): Promise<void> {
    const { nodes, region } = this.#target
    const pending = (): Promise<{ count: number }> => resultOf(nodes, 'store', 'pending', '--region', region)
    await waitUntil('no write is pending', async () => (await pending()).count === 0, 250)
  }

  /** Compares the table with the journals and with the cache. */
  async compareAtRest(): Promise<Comparison> {
    const { nodes, database, region } = this.#target
    await this.rest()
    const writes = this.#settings.flatMap(({ journal }) => readJournal(journal))
    const keys = [...new Set(writes.map(({ key }) => key))]
    const rows = new Map<number, number | undefined>()
    const entries = new Map<number, number>()
    await using client = await openClient(nodes)
    const table = await openTable(database, region)
    try {
      for (let at = 0; at < keys.length; at += READ_BATCH) {
        const numbers = keys.slice(at, at + READ_BATCH)
        const loaded = await table.load(numbers.map(keyOf), AbortSignal.timeout(WAIT_MS_MAX))
        // The region is opened without its store, so that `mget` returns only cached entries and loads nothing.
        const cached = await client.region<Row>(region).mget(numbers.map(keyOf))
        for (const [i, key] of numbers.entries()) {
          rows.set(key, loaded.get(keyOf(key))?.startMs)
          if (cached[i] !== undefined) entries.set(key, cached[i].startMs)
        }
      }
    } finally {
      await table.close()
    }
    const differing = [...entries.keys()].filter((key) => entries.get(key) !== rows.get(key))
    return { ...judge(writes, (key) => rows.get(key)), cached: entries.size, differing }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#settings.map((_, at) => this.kill(at)))
    rmSync(this.#folder, { recursive: true, force: true })
  }
}

export async function waitUntil(
  what: string,
  holds: () => boolean | Promise<boolean>,
  intervalMs = 10,
): Promise<void> {
  for (const giveUpMs = nowMs() + WAIT_MS_MAX; !(await holds()); await sleep(intervalMs))
    if (nowMs() > giveUpMs) throw new Error(`it did not happen within ${WAIT_MS_MAX} ms that ${what}`)
}
