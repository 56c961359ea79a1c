/**
 * A draft is a local working copy of some entries, on which commands run before their changes are committed. The clock
 * does not advance within a draft.
 */

import type { Cache } from '../../client/cache.ts'
import type { Entry } from '../../client/operations/entry.ts'
import { type Random, SeededRandom } from '../../kernel/random.ts'
import type { Reply } from '../resp/reply.ts'
import type { Value } from './values.ts'

export interface Item {
  readonly value: Value
  /** The remaining time to live, or Infinity if the item does not expire. */
  readonly ttlMs: number
  /** Whether `ttlMs` comes from the stored entry, rather than from a command. */
  readonly isTtlKept?: boolean
  /**
   * Whether `value` is an increment rather than an absolute value. This is the case if the stored counter has not been
   * read.
   */
  readonly isRelative?: boolean
  /** The stored entry from which this item was derived. A write preserves that entry's tags and access roles. */
  readonly entry?: Entry<Value>
}

/** The part of a command that operates on the keys of one partition. */
export interface Step {
  readonly keys: readonly string[]
  /** How the step uses its keys. A `replace` step does not depend on the old values, so the keys need not be read. */
  readonly access: 'read' | 'change' | 'replace'
  /**
   * Executes the step on a draft, an uncommitted copy of the entries. The function may be called several times, each
   * time with a new draft, and must change nothing if it throws.
   */
  run(draft: Draft): Reply
  /**
   * A shortcut that executes the step with a single call of the cache client, instead of through `run`. It is allowed
   * only if the step's effect does not depend on the key's value. The effect may depend on whether the key exists.
   */
  readonly direct?: ((cache: Cache<Value>) => Promise<Reply>) | undefined
  /**
   * Computes the command's reply from the key's value. If this function is set, concurrent reads of the key can share
   * one fetch instead of each calling `direct`.
   */
  readonly answer?: (value: Value | undefined) => Reply
  /**
   * Whether the executor must check that the key holds no Redis hash before calling `direct`. The command must fail on
   * a hash, but `direct` does not check the type and would modify the hash.
   */
  readonly needsTypeCheck?: boolean
  /**
   * A non-atomic alternative to `run`, for keys that span several partitions or are too large for one commit. It is not
   * used within MULTI.
   */
  readonly stepwise?: ((cache: Cache<Value>) => Promise<Reply>) | undefined
  /** The amount to add, if the step only increments a counter. */
  readonly by?: number | undefined
}

/** A step whose `run` may be asynchronous, because a Lua script may have to wait for the interpreter. */
export interface AnyStep extends Omit<Step, 'run'> {
  run(draft: Draft): Reply | Promise<Reply>
}

export class Draft {
  /** The changed items, by key. An undefined item represents a deletion. */
  readonly changes: Map<string, Item | undefined> = new Map()
  /**
   * All keys that were deleted in this draft, including keys that were then written again. The caller needs the
   * permission to delete each of them.
   */
  readonly deleted: Set<string> = new Set()
  readonly wallMs: number
  readonly #base: Pick<Draft, 'get'>
  #random: Random | undefined

  constructor(base: Pick<Draft, 'get'>, wallMs: number, random?: Random) {
    this.#random = random
    this.#base = base
    this.wallMs = wallMs
  }

  get random(): Random {
    this.#random ??= this.#base instanceof Draft ? this.#base.random : new SeededRandom(this.wallMs >>> 0)
    return this.#random
  }

  get(key: string): Item | undefined {
    return this.changes.has(key) ? this.changes.get(key) : this.#base.get(key)
  }

  /** Stores the item. An undefined or already expired item deletes the key. */
  put(key: string, item: Item | undefined): void {
    const isGone = item === undefined || item.ttlMs <= 0
    if (isGone) this.deleted.add(key)
    this.changes.set(key, isGone ? undefined : item)
  }

  /** Changes the value, and keeps the expiry. */
  rewrite(key: string, value: Value): void {
    this.put(key, { ttlMs: Infinity, ...this.get(key), value })
  }

  expire(key: string, ttlMs: number): void {
    const item = this.get(key)
    if (item !== undefined) this.put(key, { ...item, ttlMs, isTtlKept: false })
  }

  /** Deletes the key, and returns its previous item. */
  delete(key: string): Item | undefined {
    const item = this.get(key)
    if (item !== undefined) this.put(key, undefined)
    return item
  }
}
