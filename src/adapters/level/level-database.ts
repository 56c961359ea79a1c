/**
 * A small LevelDB database. A failed write can leave a gap in LevelDB's write-ahead log, after which data that was
 * reported as written may be lost. `LevelStore` wraps this class to protect against that loss.
 *
 * - Opening reads the write-ahead log, writes its content to a synced table, and begins a new log. Everything read from
 *   an open database is therefore durable, and new writes never follow a gap in an earlier log.
 * - This class moves all data to tables before the log is full. LevelDB would otherwise switch logs by itself, and a
 *   later sync would cover only the new log.
 * - The data after a gap in a log is recovered (log-salvage.ts). A hard link preserves the log file until the recovery
 *   is done.
 */

import { access, constants, link, readdir, readFile, rm } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { Level } from 'level'
import type { DurableChange, DurableStore } from '../../kernel/storage/durable-store.ts'
import { makeFolder, syncFolders } from '../files/synced-folder.ts'
import { changesBehindHole } from './log-salvage.ts'

// Declares methods that `Level` has on Node.js, where it is LevelDB. The package's types declare only the methods that
// also exist in browsers.
declare module 'level' {
  interface Level<KDefault, VDefault> {
    compactRange(start: KDefault, end: KDefault): Promise<void>
    approximateSize(start: KDefault, end: KDefault): Promise<number>
  }
}

/** The size of LevelDB's in-memory write buffer. LevelDB switches to a new log when the buffer is full. */
const WRITE_BUFFER_BYTES = 4 * 1024 * 1024
const LOG_BYTES_MAX = WRITE_BUFFER_BYTES / 2
/** An upper bound on an entry's memory overhead, in addition to its key and value. */
const ENTRY_BYTES = 256
/**
 * A key that sorts after all stored keys. Compacting the empty range at this key makes LevelDB flush its write buffer
 * to table files.
 */
const AFTER_ALL_KEYS = '\u{7f}'
/**
 * The file suffix of a hard link that preserves a damaged write-ahead log until its data has been recovered. LevelDB
 * ignores files with this suffix.
 */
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
        // Make the removal of the hard link to the damaged log durable. If the link reappeared after a power loss, the
        // old log would be replayed over newer data.
        await syncFolders(resolve(folder), resolve(folder))
      }
    } catch (error) {
      // Releases a half-opened database, so that a later attempt does not find it locked.
      await database.close().catch(() => {})
      if (log !== undefined) await removeSalvageLink(log)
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

  /**
   * Makes LevelDB flush its write buffer to table files and begin a new write-ahead log. `compactRange` reports no
   * errors, so this method checks that the log's file name has changed.
   */
  async #beginLog(): Promise<void> {
    const before = await lastLog(this.#folder)
    await this.#db.compactRange(AFTER_ALL_KEYS, AFTER_ALL_KEYS)
    if ((await lastLog(this.#folder)) === before)
      throw new Error(`LevelDB could not begin a new log in ${this.#folder}`)
    this.#logBytes = 0
  }
}

/** Returns the file name of LevelDB's current write-ahead log. */
async function lastLog(folder: string): Promise<string | undefined> {
  const logs = (await readdir(folder)).filter((name) => /^\d+\.log$/.test(name))
  return logs.sort((a, b) => Number.parseInt(a, 10) - Number.parseInt(b, 10)).at(-1)
}

interface HoledLog {
  readonly path: string
  readonly changes: readonly DurableChange[]
}

/**
 * Recovers the changes from the newest write-ahead log if a failed write has left a gap in that log. Older logs are
 * ignored, because their data may be older than the data in LevelDB's tables.
 */
async function holedLog(folder: string): Promise<HoledLog | undefined> {
  const names = await readdir(folder)
  const last = await lastLog(folder)
  // Prefer a `.holed` file, which is left over if an earlier recovery was interrupted.
  const name = names.find((one) => one.endsWith(HOLED)) ?? last
  if (name === undefined) return undefined
  const changes = changesBehindHole(await readFile(join(folder, name)))
  if (changes === undefined) return undefined
  const path = join(folder, name.replace(/\.log$/, HOLED))
  // Preserve the damaged log with a hard link, because LevelDB deletes the log when it opens the database. Without the
  // link, the recovered changes would be lost if the process crashed before storing them again.
  if (name === last) await link(join(folder, name), path).catch(() => {})
  return { path, changes }
}

/**
 * Removes the hard link that preserves a damaged write-ahead log, after the database has failed to open. The link is
 * kept if the original log is gone. Otherwise the next attempt should read the original, which is the more complete
 * source.
 */
async function removeSalvageLink({ path }: HoledLog): Promise<void> {
  const log = path.replace(HOLED, '.log')
  const isThere = await access(log).then(
    () => true,
    () => false,
  )
  if (isThere) await rm(path, { force: true })
}
