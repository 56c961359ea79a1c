/**
 * The audit log of a node. It links the entries into a hash chain and writes them in batches. While one batch is being
 * written, the next batch fills.
 *
 * A full, failing or hanging disk never blocks the node. The batch is retried until it is written, and up to
 * WAITING_LENGTH_MAX characters of further entries are queued. Entries beyond this limit are dropped, and replaced by
 * one entry that says how many are missing.
 */

import type { Clock } from '../kernel/clock.ts'
import { onDemand, type Scheduler, type SleepingTimer, type Timer } from '../kernel/scheduler.ts'
import type { Audit, AuditEntry, AuditOutcome } from './audit.ts'
import type { AuditAction } from './audit-actions.ts'
import { bodyOf, CHAIN_START, type ChainEnd, hashOf, lineAfter } from './audit-chain.ts'
import { AuditRepeats } from './audit-repeats.ts'

/** The storage to which the lines of the audit log are written. */
export interface AuditMedium {
  /** Opens the storage and removes an incomplete last line. The log repeats this call until it succeeds. */
  open(): Promise<OpenedAudit>
  /**
   * Appends lines, and resolves when they are on disk. After a failure, the log passes the same lines again.
   * @param first the sequence number of the first line
   * @returns whether somebody else has changed the earlier lines
   */
  append(lines: string, first: number): Promise<{ readonly isInterrupted: boolean }>
  close(): Promise<void>
}

export interface OpenedAudit {
  /** The last line that the node's previous process wrote. */
  readonly end: ChainEnd
  /** The length of the incomplete last line that was removed. */
  readonly removedBytes: number
  /** Whether the last file is damaged, in which case a new file is started. */
  readonly isDamaged: boolean
}

/** The callbacks through which the audit log reports to its node. */
export interface AuditReports {
  recorded(outcome: AuditOutcome): void
  lost(entries: number): void
  /** Called when the log becomes unable to write entries. */
  failed(reason: string): void
  recovered(): void
  /**
   * Reports the sequence number and hash of the latest entry at startup, at shutdown, and hourly in between. The hash
   * should be stored outside the audit log, so that it can later prove that all earlier entries are intact.
   */
  reached(end: ChainEnd): void
}

export interface AuditPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly medium: AuditMedium
  readonly reports: AuditReports
}

export const WAITING_LENGTH_MAX: number = 1024 * 1024
const BATCH_LENGTH_MAX = 256 * 1024
const RETRY_MS = 1000
const STUCK_MS = 5000
const REACHED_MS = 3_600_000
const REPEATS_MS = 10_000

/**
 * The actions that could flood the audit log, because clients and unauthenticated callers can trigger them at will. As
 * with refused requests, their repetitions are combined into summary entries.
 */
const FREQUENT: readonly AuditAction[] = ['connection.opened', 'lock.broken']

interface Missing {
  entries: number
  readonly sinceMs: number
  untilMs: number
}

export class AuditLog implements Audit {
  readonly #node: string
  readonly #ports: AuditPorts
  /** The wall-clock time at which this log object was created. */
  readonly #startedMs: number
  readonly #repeats: AuditRepeats
  readonly #repeatsTimer: SleepingTimer
  /** The serialized entries that wait to be written. They have no sequence number or previous hash yet. */
  #waiting: string[] = []
  #waitingLength = 0
  /** The number and time range of the entries that were dropped after the last entry in `#waiting`. */
  #missing: Missing | undefined
  #end: ChainEnd = CHAIN_START
  #isOpen = false
  #isFailing = false
  #reachedAtMs = Number.NEGATIVE_INFINITY
  #state: 'idle' | 'writing' | 'closed' = 'idle'
  #retry: { readonly timer: Timer; readonly now: () => void } | undefined
  #settled: (() => void) | undefined

  constructor(node: string, ports: AuditPorts) {
    this.#node = node
    this.#ports = ports
    this.#startedMs = ports.clock.wallMs()
    this.#repeats = new AuditRepeats(ports.clock)
    this.#repeatsTimer = onDemand(ports.scheduler, REPEATS_MS, () => {
      for (const summary of this.#repeats.take()) this.#add(summary)
      return !this.#repeats.isEmpty
    })
  }

  record(entry: AuditEntry): void {
    if (this.#state === 'closed') return
    this.#ports.reports.recorded(entry.outcome)
    try {
      if (entry.outcome === 'refused' || FREQUENT.includes(entry.action)) {
        this.#repeatsTimer.wake()
        if (!this.#repeats.shouldRecord(entry)) return
      }
      this.#add(entry)
    } catch {
      // The entry counts as lost if its details cannot be serialized, for example because a getter throws.
      this.#lose()
    }
  }

  /** Writes the queued entries and closes the log. After `timeoutMs`, the remaining entries are reported as lost. */
  async close(timeoutMs: number): Promise<void> {
    if (this.#state === 'closed') return
    this.#repeatsTimer.cancel()
    for (const summary of this.#repeats.take(true)) this.#add(summary)
    if (this.#state === 'writing') {
      this.#retry?.now()
      await new Promise<void>((resolve) => {
        const timer = this.#ports.scheduler.after(timeoutMs, resolve)
        this.#settled = () => {
          timer.cancel()
          resolve()
        }
      })
    }
    const { reports, medium } = this.#ports
    const isSettled = this.#state === 'idle'
    this.#state = 'closed'
    this.#retry?.timer.cancel()
    if (this.#waiting.length > 0) reports.lost(this.#waiting.length)
    if (!isSettled) return
    if (this.#end.sequence > 0) reports.reached(this.#end)
    await medium.close()
  }

  #add(entry: AuditEntry): void {
    const { clock } = this.#ports
    const body = bodyOf(entry, this.#node, clock.wallMs())
    if (this.#waitingLength + body.length > WAITING_LENGTH_MAX) {
      this.#lose()
      return
    }
    this.#noteMissing()
    this.#push(body)
    if (this.#state === 'idle') void this.#write()
  }

  #push(body: string): void {
    this.#waiting.push(body)
    this.#waitingLength += body.length
  }

  #lose(): void {
    const nowMs = this.#ports.clock.wallMs()
    this.#missing ??= { entries: 0, sinceMs: nowMs, untilMs: nowMs }
    this.#missing.entries++
    this.#missing.untilMs = nowMs
    this.#ports.reports.lost(1)
  }

  /** If entries have been dropped, queues an `audit.missing` entry that records the loss. */
  #noteMissing(): void {
    if (this.#missing === undefined) return
    const { entries, sinceMs, untilMs } = this.#missing
    this.#missing = undefined
    const details = {
      entries,
      since: new Date(sinceMs).toISOString(),
      until: new Date(untilMs).toISOString(),
    }
    this.#note({ action: 'audit.missing', outcome: 'failed', details })
  }

  #note(entry: AuditEntry, timeMs = this.#ports.clock.wallMs()): void {
    this.#push(bodyOf(entry, this.#node, timeMs))
  }

  /** Writes batches until the queue is empty. Never rejects. */
  async #write(): Promise<void> {
    this.#state = 'writing'
    while (this.#isWriting()) {
      if (!this.#isOpen && !(await this.#attemptOrWait(() => this.#open()))) continue
      if (this.#waiting.length === 0) this.#noteMissing()
      if (this.#waiting.length === 0) break
      await this.#writeBatch()
    }
    if (this.#isWriting()) this.#state = 'idle'
    else await this.#ports.medium.close().catch(() => {})
    this.#settled?.()
  }

  async #open(): Promise<void> {
    const { end, removedBytes, isDamaged } = await this.#ports.medium.open()
    this.#isOpen = true
    this.#end = end
    // If the log file was damaged, insert the entries that report the damage before all waiting entries. They carry the
    // log's start time, so they must come first to keep the log in chronological order.
    const waiting = this.#waiting
    this.#waiting = []
    if (removedBytes > 0)
      this.#note(
        { action: 'audit.mended', outcome: 'done', details: { bytes: removedBytes } },
        this.#startedMs,
      )
    if (isDamaged) this.#note({ action: 'audit.interrupted', outcome: 'failed' }, this.#startedMs)
    this.#waiting.push(...waiting)
  }

  async #writeBatch(): Promise<void> {
    let end = this.#end
    let lines = ''
    let count = 0
    for (const body of this.#waiting) {
      if (count > 0 && lines.length + body.length > BATCH_LENGTH_MAX) break
      const line = lineAfter(end, body)
      end = { sequence: end.sequence + 1, hash: hashOf(line) }
      lines += `${line}\n`
      count++
    }
    const first = this.#end.sequence + 1
    let isInterrupted = false
    while (this.#isWriting()) {
      const isWritten = await this.#attemptOrWait(async () => {
        isInterrupted = (await this.#ports.medium.append(lines, first)).isInterrupted || isInterrupted
      })
      if (!isWritten) continue
      for (const body of this.#waiting.splice(0, count)) this.#waitingLength -= body.length
      this.#end = end
      if (isInterrupted) this.#note({ action: 'audit.interrupted', outcome: 'failed' })
      this.#reached()
      return
    }
  }

  #reached(): void {
    const { clock, reports } = this.#ports
    const nowMs = clock.monotonicMs()
    if (nowMs - this.#reachedAtMs < REACHED_MS) return
    this.#reachedAtMs = nowMs
    reports.reached(this.#end)
  }

  /**
   * Runs `attempt` once. If it fails, reports the failure and waits for RETRY_MS. @returns whether the attempt
   * succeeded
   */
  async #attemptOrWait(attempt: () => Promise<void>): Promise<boolean> {
    const { scheduler } = this.#ports
    const stuck = scheduler.after(STUCK_MS, () => this.#failed('the disk does not answer'))
    try {
      await attempt()
      stuck.cancel()
      if (this.#isFailing) this.#ports.reports.recovered()
      this.#isFailing = false
      return true
    } catch (error) {
      stuck.cancel()
      this.#failed(error instanceof Error ? error.message : String(error))
      await new Promise<void>((resolve) => {
        this.#retry = { timer: scheduler.after(RETRY_MS, resolve), now: resolve }
      })
      this.#retry = undefined
      return false
    }
  }

  #failed(reason: string): void {
    if (this.#isFailing || !this.#isWriting()) return
    this.#isFailing = true
    this.#ports.reports.failed(reason)
  }

  #isWriting(): boolean {
    return this.#state === 'writing'
  }
}
