/**
 * A small LevelDB database without protection: after a failed write, data that it reported as written may be lost.
 * `LevelStore` adds the protection.
 *
 * - Opening reads the log, writes its content to a synced table, and begins a new log. So everything read from an open
 *   database is durable, and no gap of an earlier log precedes new writes.
 * - LevelDB syncs only the current log. Therefore LevelDB must not switch logs by itself: before the log is full,
 *   everything is moved to tables.
 * - The data after a gap in a log is recovered (log-salvage.ts). The file keeps a second name until that is done.
 */

import { access, constants, link, readdir, readFile, rm } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { Level } from 'level'
import type { DurableChange, DurableStore } from '../../kernel/durable-store.ts'
import { makeFolder, syncFolders } from '../files/synced-folder.ts'
import { changesBehindHole } from './log-salvage.ts'

// On Node.js, `Level` is LevelDB and has these methods. Its types declare only what it also offers in browsers.
declare module 'level' {
  interface Level<KDefault, VDefault> {
    compactRange(start: KDefault, end: KDefault): Promise<void>
    approximateSize(start: KDefault, end: KDefault): Promise<number>
  }
}

/** LevelDB switches its log when it has this much in memory. */
const WRITE_BUFFER_BYTES = 4 * 1024 * 1024
const LOG_BYTES_MAX = WRITE_BUFFER_BYTES / 2
/** Most memory of an entry in addition to its key and value. */
const ENTRY_BYTES = 256
/** Sorts after all keys. */
const NOWHERE = '\u{7f}'
/** The suffix of the second name of a log with a gap, which LevelDB ignores. */
const HOLED = '.holed'

export class LevelDatabase implements DurableStore {
  readonly #folder: string
  readonly #db: Level<string, Uint8Array>
  /** Approximate amount of data that LevelDB has in memory. */
  #logBytes = 0

  private constructor(folder: string) {
    this.#folder = folder
    this.#db = new Level<string, Uint8Array>(folder, {
      keyEncoding: 'utf8',
      valueEncoding: 'view',
      writeBufferSize: WRITE_BUFFER_BYTES,
    })
  }

  /** Opens the database in `folder`, which is created if necessary. */
  static async open(folder: string): Promise<LevelDatabase> {
    await makeFolder(folder)
    await access(folder, constants.W_OK)
    const log = await holedLog(folder)
    const database = new LevelDatabase(folder)
    try {
      await database.#db.open()
      if (log !== undefined) {
        await database.write(log.changes, { sync: true })
        await rm(log.path, { force: true })
        // If the name came back after a loss of power, its old changes would replace newer ones.
        await syncFolders(resolve(folder), resolve(folder))
      }
    } catch (error) {
      // Releases a half-opened database, so that a later attempt does not find it locked.
      await database.close().catch(() => {})
      if (log !== undefined) await forget(log)
      throw error
    }
    return database
  }

  async get(key: string): Promise<Uint8Array | undefined> {
    const value = await this.#db.get(key)
    return value === undefined ? undefined : new Uint8Array(value)
  }

  async entries(prefix: string): Promise<readonly (readonly [string, Uint8Array])[]> {
    const found: (readonly [string, Uint8Array])[] = []
    for await (const [key, value] of this.#db.iterator({ gte: prefix })) {
      if (!key.startsWith(prefix)) break
      found.push([key, new Uint8Array(value)])
    }
    return found
  }

  async write(changes: readonly DurableChange[], { sync }: { readonly sync: boolean }): Promise<void> {
    if (this.#logBytes > LOG_BYTES_MAX) await this.#beginLog()
    for (const { key, value } of changes) this.#logBytes += ENTRY_BYTES + key.length + (value?.length ?? 0)
    await this.#db.batch(
      changes.map(({ key, value }) =>
        value === undefined ? { type: 'del', key } : { type: 'put', key, value },
      ),
      { sync },
    )
  }

  close(): Promise<void> {
    return this.#db.close()
  }

  /** Moves everything to tables and begins a new log. `compactRange` does not report whether that succeeded. */
  async #beginLog(): Promise<void> {
    const before = await lastLog(this.#folder)
    await this.#db.compactRange(NOWHERE, NOWHERE)
    if ((await lastLog(this.#folder)) === before)
      throw new Error(`LevelDB could not begin a new log in ${this.#folder}`)
    this.#logBytes = 0
  }
}

/** The name of the log in use. */
async function lastLog(folder: string): Promise<string | undefined> {
  const logs = (await readdir(folder)).filter((name) => /^\d+\.log$/.test(name))
  return logs.sort((a, b) => Number.parseInt(a, 10) - Number.parseInt(b, 10)).at(-1)
}

interface HoledLog {
  readonly path: string
  readonly changes: readonly DurableChange[]
}

/** Only the last log is certainly newer than the data in tables. */
async function holedLog(folder: string): Promise<HoledLog | undefined> {
  const names = await readdir(folder)
  const last = await lastLog(folder)
  // A file with the suffix exists when an earlier opening was interrupted.
  const name = names.find((one) => one.endsWith(HOLED)) ?? last
  if (name === undefined) return undefined
  const changes = changesBehindHole(await readFile(join(folder, name)))
  if (changes === undefined) return undefined
  const path = join(folder, name.replace(/\.log$/, HOLED))
  // Without a second name, a crash between opening and rewriting would lose the data.
  if (name === last) await link(join(folder, name), path).catch(() => {})
  return { path, changes }
}

/** The database was not opened. Its log, while it exists, will be more complete than the second name. */
async function forget({ path }: HoledLog): Promise<void> {
  const log = path.replace(HOLED, '.log')
  const isThere = await access(log).then(
    () => true,
    () => false,
  )
  if (isThere) await rm(path, { force: true })
}
