/**
 * A simulated disk on virtual time, with a database that fails as LevelDB does. Writes take time. A crash keeps only a
 * random prefix of the batches written since the last sync. Each batch survives completely or not at all, as in a log
 * whose records have checksums. A batch that was being synced may or may not survive.
 *
 * - A failed write leaves a gap in the log. Later writes report success, synced or not, but most of them are gone when
 *   the database is next opened.
 * - After a failed sync, the database refuses every write until it is reopened. The failed batch may or may not be
 *   present afterwards.
 * - Opening reads the log up to the gap, syncs that data, and begins a new log.
 *
 * The disk outlives the processes of its machine. It can be slow, full or hanging, or be replaced by an empty disk.
 */

import { CacheError } from '../kernel/errors.ts'
import { integerBetween, type Random, uniform } from '../kernel/random.ts'
import type { DurableChange, DurableStore } from '../kernel/storage/durable-store.ts'
import type { SimulatedHost } from './simulated-host.ts'

export interface DiskOptions {
  /**
   * The duration of a synced write is uniformly distributed between `syncMinMs` (default 0.5) and `syncMaxMs` (default
   * 4).
   */
  readonly syncMinMs?: number
  readonly syncMaxMs?: number
}

/** A batch that is written but not yet synced. */
interface Pending {
  readonly changes: readonly DurableChange[]
  /** Whether the batch will never be durable, because an earlier failed write has left a gap in the log. */
  readonly isLost: boolean
}

/** The part of the database's state that is reset whenever the database is opened. */
interface Opened {
  readonly life: number
  /**
   * A failed write leaves a gap in the log, and only a few batches after the gap survive. This is the number of batches
   * that can still survive, or undefined if there is no gap.
   */
  foundBehindHole: number | undefined
  /** Whether a sync failed, so that writes are refused. */
  refuses: boolean
}

/**
 * The maximum number of batches that survive if they are written after a failed write. The failure misaligns LevelDB's
 * log, so recovery misses the later batches, apart from a few that may be aligned by chance.
 */
const FOUND_BEHIND_HOLE_MAX = 3

export class SimulatedDisk {
  readonly host: SimulatedHost
  readonly #random: Random
  readonly #options: Required<DiskOptions>
  #durable = new Map<string, Uint8Array>()
  #pending: Pending[] = []
  /** The content that a running process sees, including writes that are not synced yet. */
  #visible = new Map<string, Uint8Array>()
  #opened: Opened = { life: -1, foundBehindHole: undefined, refuses: false }
  #next: 'works' | 'write fails' | 'sync fails' = 'works'
  /** Factor by which operations take longer. */
  slowness = 1
  /** The disk's throughput for reading and writing values. Transfers run one at a time. */
  bytesPerSecond: number = Number.POSITIVE_INFINITY
  /** Whether writes fail, as on a full disk. */
  full = false
  syncs = 0
  failedWrites = 0
  failedSyncs = 0
  /** How often a process reopened the database. */
  reopenings = 0
  #hangs = false
  /** Monotonic time at which the last transfer ends. */
  #busyUntilMs = 0
  /** Operations requested while the disk hung. */
  #held: (() => void)[] = []

  constructor(host: SimulatedHost, random: Random, options: DiskOptions = {}) {
    this.host = host
    this.#random = random
    this.#options = { syncMinMs: 0.5, syncMaxMs: 4, ...options }
  }

  /**
   * Opens the database asynchronously, with the delay that a real process would see. @throws CacheError while the disk
   * is full.
   */
  mount(): Promise<DurableStore> {
    return this.#later(this.#syncMs(), () => {
      if (this.full) throw diskFull()
      return this.open()
    })
  }

  /**
   * Opens the raw database, which can lose acknowledged writes after a disk failure. simulated-store.ts guards against
   * such losses in the same way as `LevelStore`. Each process must open its own handle. Unlike with LevelDB, a test can
   * open the database while the node has it open.
   */
  open(): DurableStore {
    const { life } = this.host
    if (this.#opened.life === life) this.reopenings++
    this.#opened = { life, foundBehindHole: undefined, refuses: false }
    for (const { changes, isLost } of this.#pending) if (!isLost) apply(this.#durable, changes)
    this.#pending = []
    this.#visible = new Map(this.#durable)
    const working = new Set<Promise<unknown>>()
    const work = <T>(what: () => Promise<T>): Promise<T> => {
      if (life !== this.host.life) throw new Error('a dead process used its disk')
      const begun = what()
      working.add(begun)
      const ended = (): void => void working.delete(begun)
      begun.then(ended, ended)
      return begun
    }
    return {
      get: (key) =>
        work(() => {
          const value = this.#visible.get(key)
          return this.#later(0.05 + this.#transferMs(value?.length ?? 0), () => value?.slice())
        }),
      entries: (prefix) =>
        work(() => {
          const found = [...this.#visible]
            .filter(([key]) => key.startsWith(prefix))
            .map(([key, value]) => [key, value.slice()] as const)
            .sort(([a], [b]) => (a < b ? -1 : 1))
          return this.#later(0.05, () => found)
        }),
      write: (changes, { sync }) => work(() => this.#write(changes, sync)),
      // Closing waits for the operations in progress.
      close: async () => void (await Promise.allSettled([...working])),
    }
  }

  /** Makes the next write fail halfway. */
  failWrite(): void {
    this.#next = 'write fails'
  }

  /** Makes the sync of the next synced write fail. */
  failSync(): void {
    this.#next = 'sync fails'
  }

  /**
   * Simulates the effect of a crash, which may lose unsynced batches. Call this whenever the process crashes.
   * @param surviving the number of unsynced batches that are kept, random by default
   */
  crash(surviving: number = integerBetween(this.#random, 0, this.unsynced)): void {
    const found = this.#pending.filter(({ isLost }) => !isLost)
    for (const { changes } of found.slice(0, surviving)) apply(this.#durable, changes)
    this.#pending = []
    this.#held = []
    this.#busyUntilMs = 0
    this.#visible = new Map(this.#durable)
  }

  /** The value of a key, as a process sees it. */
  look(key: string): Uint8Array | undefined {
    return this.#visible.get(key)
  }

  get hangs(): boolean {
    return this.#hangs
  }

  /**
   * Makes the disk hang or recover. No operation completes while the disk hangs. On recovery, the waiting operations
   * run, unless their process has ended.
   */
  set hangs(hangs: boolean) {
    this.#hangs = hangs
    if (!hangs) for (const goOn of this.#held.splice(0)) goOn()
  }

  /** Corrupts the stored value of a key, as a failing disk would. */
  damage(key: string, change: (value: Uint8Array) => Uint8Array): void {
    for (const map of [this.#durable, this.#visible]) {
      const value = map.get(key)
      if (value !== undefined) map.set(key, change(value.slice()))
    }
  }

  /** Replaces the disk with an empty one. */
  wipe(): void {
    this.#durable = new Map()
    this.#pending = []
    this.#visible = new Map()
  }

  /** Number of batches that a crash may lose. */
  get unsynced(): number {
    return this.#pending.filter(({ isLost }) => !isLost).length
  }

  /** The keys that a process sees, in order. */
  keys(): string[] {
    return [...this.#visible.keys()].sort()
  }

  get isEmpty(): boolean {
    return this.#visible.size === 0
  }

  #write(changes: readonly DurableChange[], sync: boolean): Promise<void> {
    const opened = this.#opened
    if (opened.refuses) return this.#fails(0.02, 'a sync failed before: open the database anew')
    if (this.full || this.#next === 'write fails') {
      this.#next = 'works'
      this.failedWrites++
      const found = integerBetween(this.#random, 0, FOUND_BEHIND_HOLE_MAX)
      opened.foundBehindHole = Math.min(found, opened.foundBehindHole ?? FOUND_BEHIND_HOLE_MAX)
      return this.#fails(this.#syncMs(), this.full ? diskFull().message : 'a write failed half way')
    }
    const copies = changes.map(({ key, value }) => ({ key, value: value?.slice() }))
    const isLost = opened.foundBehindHole !== undefined && --opened.foundBehindHole < 0
    if (sync && this.#next === 'sync fails') {
      this.#next = 'works'
      this.failedSyncs++
      opened.refuses = true
      this.#pending.push({ changes: copies, isLost: isLost || uniform(this.#random) < 0.5 })
      return this.#fails(this.#syncMs(), 'a sync failed')
    }
    const written: Pending = { changes: copies, isLost }
    this.#pending.push(written)
    apply(this.#visible, copies)
    const transferMs = this.#transferMs(copies.reduce((sum, { value }) => sum + (value?.length ?? 0), 0))
    if (!sync) return this.#later(0.02 + transferMs, () => {})
    return this.#later(this.#syncMs() + transferMs, () => {
      this.syncs++
      // A sync also makes all earlier writes durable.
      const index = this.#pending.indexOf(written)
      for (const earlier of this.#pending.splice(0, index + 1))
        if (!earlier.isLost) apply(this.#durable, earlier.changes)
    })
  }

  #fails(delayMs: number, message: string): Promise<never> {
    return this.#later(delayMs, () => {
      throw new CacheError('INTERNAL', message)
    })
  }

  #transferMs(bytes: number): number {
    if (this.bytesPerSecond === Number.POSITIVE_INFINITY) return 0
    const nowMs = this.host.monotonicMs()
    this.#busyUntilMs = Math.max(this.#busyUntilMs, nowMs) + (1000 * bytes) / this.bytesPerSecond
    return this.#busyUntilMs - nowMs
  }

  #syncMs(): number {
    const { syncMinMs, syncMaxMs } = this.#options
    return (syncMinMs + uniform(this.#random) * (syncMaxMs - syncMinMs)) * this.slowness
  }

  /**
   * Settles with the outcome of `result` after a delay, or never if the process crashes first. The disk keeps working
   * while the process is paused.
   */
  #later<T>(delayMs: number, result: () => T): Promise<T> {
    return new Promise((resolve, reject) => {
      const goOn = (): void =>
        this.host.fromDevice(delayMs, () => {
          try {
            const value = result()
            return () => resolve(value)
          } catch (error) {
            return () => reject(error as Error)
          }
        })
      if (this.#hangs) this.#held.push(goOn)
      else goOn()
    })
  }
}

function diskFull(): CacheError {
  return new CacheError('INTERNAL', 'the disk is full: free some space')
}

function apply(map: Map<string, Uint8Array>, changes: readonly DurableChange[]): void {
  for (const { key, value } of changes) {
    if (value === undefined) map.delete(key)
    else map.set(key, value)
  }
}
