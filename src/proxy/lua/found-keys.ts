/**
 * Caches the key lists and entries that have been read for a Lua script that calls SCAN or KEYS.
 *
 * If the script asks for data that is not cached yet, it gets an empty placeholder, and the data is noted as missing.
 * `fetch` then reads the missing data from the cluster, and the script runs again. Each fetch also reads ahead, so that
 * the cached data grows geometrically. The total time of all runs is therefore proportional to the time of the last
 * run.
 */

import type { Database } from '../data/database.ts'
import type { Item, Step } from '../data/draft.ts'
import { keyOf } from '../data/names.ts'
import { ARGUMENT_BYTES, SCRIPT_MEMORY_BYTES } from '../limits.ts'
import { Refusal } from '../resp/errors.ts'
import { type Binary, type Reply, ReplyError } from '../resp/reply.ts'
import { outOfMemory } from './interpreter.ts'
import { itemBytes } from './script-run.ts'

/** Runs SCAN or KEYS as if a Redis client had sent the command. */
export type ListKeys = (command: string, args: readonly Binary[]) => Reply | Promise<Reply>

/** One page of SCAN results, or the whole result of KEYS. */
export interface Page {
  readonly cursor: Binary
  readonly keys: readonly string[]
}

const READ_AHEAD_FACTOR = 16
/**
 * The page size for a script's SCAN, which overrides the script's own COUNT. Large pages save round trips, and this
 * size stays well below the 8,000 values that Lua's `unpack` can return.
 */
const PAGE_COUNT = '1000'
const READS_AT_ONCE = 64
/** The memory overhead that is charged for each cached entry or page, in addition to its text. */
const OBJECT_BYTES = 256

export class FoundKeys {
  readonly keys: Set<string> = new Set()
  readonly #database: Database
  readonly #listKeys: ListKeys
  /** The fetched pages, keyed by the command and its arguments as JSON. */
  readonly #pages = new Map<string, Page | ReplyError>()
  readonly #items = new Map<string, Item | undefined>()
  readonly #missingPages = new Map<string, readonly Binary[]>()
  readonly #missingItems = new Set<string>()
  #bytes = 0

  constructor(database: Database, listKeys: ListKeys) {
    this.#database = database
    this.#listKeys = listKeys
  }

  /** Whether all data that the script has asked for since the last `fetch` was already cached. */
  get isComplete(): boolean {
    return this.#missingPages.size + this.#missingItems.size === 0
  }

  /**
   * Returns the cached page for a SCAN or KEYS command, or records the page as missing and returns an empty page.
   * @throws ReplyError if an argument is wrong
   */
  page(words: readonly Binary[]): Page {
    const id = JSON.stringify(words)
    const page = this.#pages.get(id)
    if (page instanceof ReplyError) throw page
    if (page !== undefined) return page
    this.#count(id.length + OBJECT_BYTES)
    this.#missingPages.set(id, words)
    return { cursor: '0', keys: [] }
  }

  /**
   * Returns the cached entry of a key. If the entry has not been fetched yet, notes the key for the next `fetch` and
   * returns undefined.
   * @param needsValue false if the command only needs to know whether the key exists. A key that a scan has listed then
   * needs no fetch.
   */
  item(key: string, needsValue: boolean): Item | undefined {
    if (this.#items.has(key)) return this.#items.get(key)
    if (!needsValue && this.keys.has(key)) return { value: '', ttlMs: Infinity }
    this.#missingItems.add(key)
    return undefined
  }

  /**
   * Reads the missing pages and entries from the cluster.
   * @param checkTime is called before each request, and throws to stop the work
   */
  async fetch(checkTime: () => void): Promise<void> {
    const pagesAhead = READ_AHEAD_FACTOR * this.#pages.size
    for (const [command = '', first = '', ...options] of this.#missingPages.values())
      for (let i = 0, from = first; i === 0 || (i <= pagesAhead && from !== '0'); i++) {
        checkTime()
        from = await this.#fetchPage(command, [from, ...options])
      }
    this.#missingPages.clear()
    const missing = this.#missingItems
    const count = missing.size === 0 ? 0 : READ_AHEAD_FACTOR * this.#items.size
    for (const key of this.keys) if (missing.size < count && !this.#items.has(key)) missing.add(key)
    const keys = [...missing]
    missing.clear()
    while (keys.length > 0) {
      checkTime()
      await runAll(
        this.#database,
        keys.splice(-READS_AT_ONCE).map((key) => this.#reading(key)),
      )
    }
  }

  /** Fetches and caches one page of keys, and returns the next cursor. */
  async #fetchPage(command: string, args: readonly Binary[]): Promise<Binary> {
    const id = JSON.stringify([command, ...args])
    this.#count(id.length + OBJECT_BYTES)
    const isValidScan = command === 'scan' && /^[1-9]\d*$/.test(scanOption(args, 'count') ?? PAGE_COUNT)
    try {
      const reply = await this.#listKeys(command, isValidScan ? [...args, 'count', PAGE_COUNT] : args)
      const [cursor, names] = (command === 'scan' ? reply : ['0', reply]) as [Binary, Binary[]]
      const keys = names.map(keyOf)
      for (const key of keys) {
        this.#count(key.length + ARGUMENT_BYTES)
        this.keys.add(key)
      }
      this.#pages.set(id, { cursor, keys })
      return cursor
    } catch (error) {
      if (!(error instanceof ReplyError) || error instanceof Refusal) throw error
      this.#pages.set(id, error)
      return '0'
    }
  }

  #reading(key: string): Step {
    const run: Step['run'] = (draft) => {
      this.#count(itemBytes(draft.get(key)) + OBJECT_BYTES)
      this.#items.set(key, draft.get(key))
      return null
    }
    return { keys: [key], access: 'read', run }
  }

  #count(bytes: number): void {
    this.#bytes += bytes
    if (this.#bytes > SCRIPT_MEMORY_BYTES) throw outOfMemory()
  }
}

/** Returns the value of a SCAN option. @param args the arguments of SCAN, starting with the cursor */
export function scanOption(args: readonly Binary[], name: string): Binary | undefined {
  return args.findLast((_, i) => i % 2 === 0 && args[i - 1]?.toLowerCase() === name)
}

/** Runs the steps independently of each other. @throws the error of the first step that failed */
export async function runAll(database: Database, steps: readonly Step[]): Promise<void> {
  for (const reply of await database.runEach(steps)) if (reply instanceof ReplyError) throw reply
}
