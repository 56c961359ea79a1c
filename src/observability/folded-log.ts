/**
 * Combines similar log lines into one line, because a single cause often produces a line for every partition and peer.
 * Lines are similar if they have the same level, message and reason (`why` or `what`).
 *
 * Only lines with the detail `partition` or `partitions` are combined. Such a line is held back until no similar line
 * has arrived for two seconds, but for at most ten seconds.
 */

import type { Log } from '../kernel/log.ts'
import type { Scheduler, Timer } from '../kernel/scheduler.ts'

interface Details {
  readonly partition?: number
  readonly partitions?: number
  readonly peer?: string
  readonly why?: string
  readonly what?: string
  readonly writes?: number
}

interface Fold {
  readonly level: keyof Log
  readonly message: string
  readonly first: Details
  readonly numbers: Set<number>
  readonly peers: Set<string>
  /** The number of affected partitions whose ids are unknown, because their log lines gave only a count. */
  unnamed: number
  writes: number
  isFresh: boolean
  checks: number
}

const CHECK_MS = 2000
const CHECKS_MAX = 5
const FOLDS_MAX = 100
const EXAMPLES_MAX = 5

export class FoldedLog implements Log {
  readonly debug: Log['debug'] = (...line) => this.#log.debug(...line)
  readonly info: Log['info'] = (...line) => this.#add('info', ...line)
  readonly warn: Log['warn'] = (...line) => this.#add('warn', ...line)
  readonly error: Log['error'] = (...line) => this.#add('error', ...line)
  readonly #log: Log
  readonly #scheduler: Scheduler
  readonly #folds = new Map<string, Fold>()
  #timer: Timer | undefined

  constructor(log: Log, scheduler: Scheduler) {
    this.#log = log
    this.#scheduler = scheduler
  }

  /** Writes the lines that are held back. */
  flush(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    for (const [key, fold] of this.#folds) this.#write(key, fold)
  }

  #add(level: keyof Log, message: string, details?: Details): void {
    const isRepeated = typeof details?.partitions === 'number' && details.peer !== undefined
    if (details === undefined || (details.partition === undefined && !isRepeated)) {
      this.#log[level](message, details)
      return
    }
    const { partition, partitions = 0, peer, why, what, writes = 0 } = details
    const key = [level, message, why, what].join('\n').replaceAll(/\d+/g, '#')
    let fold = this.#folds.get(key)
    if (fold === undefined) {
      if (this.#folds.size >= FOLDS_MAX) this.flush()
      const counts = { unnamed: 0, writes: 0, checks: 0, isFresh: true }
      fold = { level, message, first: details, numbers: new Set(), peers: new Set(), ...counts }
      this.#folds.set(key, fold)
    }
    if (partition !== undefined) fold.numbers.add(partition)
    if (peer !== undefined) fold.peers.add(peer)
    fold.unnamed += partitions
    fold.writes += writes
    fold.isFresh = true
    this.#timer ??= this.#scheduler.after(CHECK_MS, () => this.#check())
  }

  #check(): void {
    for (const [key, fold] of this.#folds) {
      if (!fold.isFresh || ++fold.checks >= CHECKS_MAX) this.#write(key, fold)
      fold.isFresh = false
    }
    this.#timer = this.#folds.size === 0 ? undefined : this.#scheduler.after(CHECK_MS, () => this.#check())
  }

  #write(key: string, { level, message, first, numbers, peers, unnamed, writes }: Fold): void {
    this.#folds.delete(key)
    const { partition: _partition, peer: _peer, ...others } = first
    this.#log[level](message, {
      ...others,
      ...(peers.size > 0 && { peers: [...peers] }),
      partitions: numbers.size + unnamed,
      ...(numbers.size > 0 && { examples: [...numbers].slice(0, EXAMPLES_MAX) }),
      ...(writes > 0 && { writes }),
    })
  }
}
