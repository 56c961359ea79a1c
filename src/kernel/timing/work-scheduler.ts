/**
 * Decides when the long work of a node runs (docs/internals/decisions/0048-one-scheduler-for-long-work.md). A task only
 * says how to do its next small step, and how urgent it is.
 *
 * Invariants:
 * - One *slice* of steps runs in each turn of the event loop, so the sockets are read between any two slices.
 * - While calls arrive, a slice ends after SLICE_MS.
 * - Work that can wait rests between slices, but only for SHARED_MS_PER_CALL per call. So it keeps to its share beside
 *   hundreds of calls a second, and hardly rests beside a few.
 * - If calls keep the event loop busy, slices grow in proportion, so that the work keeps a minimum share.
 * - The kinds of work share the slices by their urgency (stride scheduling), and the tasks of one kind take turns.
 *
 * Each step counts as at least STEP_MS_MIN, so slices also end on virtual time, where work takes no time.
 */

import type { Clock } from '../clock.ts'
import type { Scheduler, Timer } from '../scheduler.ts'
import { type WorkKind, WorkTimes } from './work-times.ts'

/** The share of the time that work may take while calls arrive. It counts as at least UNHURRIED and at most URGENT. */
export type Urgency = number
/** For work whose end nobody awaits. */
export const UNHURRIED: Urgency = 0.05
export const CAN_WAIT: Urgency = 0.4
/** Urgent work never rests. That includes all work for which a call waits. */
export const URGENT: Urgency = 1

export interface Task {
  /** Has steps run until one reports that no work is left. */
  wake(): void
  /** Ends the task for good. */
  cancel(): void
}

/** The number of entries that one step should change or copy, which takes about 0.1 ms. */
export const STEP_ENTRIES = 16
/** The number of entries that one step should look at. */
export const VISITED_PER_STEP = 128
/** The number of bytes that one step should copy. */
export const STEP_BYTES: number = 32 * 1024
export const SLICE_MS = 0.25
/** The length of a slice that delays no short call, because none has arrived for QUIET_MS. */
const QUIET_SLICE_MS = 2
export const QUIET_MS = 100
/** For how long one call makes work keep to its share. The times of several calls add up, to at most QUIET_MS. */
const SHARED_MS_PER_CALL = 4
const SLICE_MS_MAX = 50
export const STEP_MS_MIN = 0.002
/** All work gets at least this fraction of the time that urgent work gets, or that the calls of a busy node take. */
const WEIGHT_MIN = 1 / 8
/** Timers cannot wait for less, so shorter rests are added up. */
const REST_MS_MIN = 1

interface Runnable {
  urgency(): Urgency
  /** @returns whether work is left. `resumed` means that an async function goes on until the end of the turn. */
  step(): boolean | 'resumed'
}

interface Group {
  readonly kind: WorkKind
  /** The tasks with work, in the order of their turns. */
  readonly queue: Runnable[]
  /** The time that the group has had, divided by its weight. The group with the lowest value runs next. */
  pass: number
}

export class WorkScheduler {
  readonly times: WorkTimes = new WorkTimes()
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** The entries that writes have removed to make room, since a stream last checked its slice. */
  uncheckedRemovals = 0
  /** Called before each slice. */
  onSlice: ((kind: WorkKind, nowMs: number) => void) | undefined
  readonly #groups: Group[] = []
  #pass = 0
  #lastCallMs = Number.NEGATIVE_INFINITY
  #lastShortCallMs = Number.NEGATIVE_INFINITY
  #sharedUntilMs = Number.NEGATIVE_INFINITY
  #sliceEndMs = Number.NEGATIVE_INFINITY
  /** The time that the running slice has reached at least, by the number of its steps. */
  #steppedMs = 0
  /** When the next turn was requested. It stays set until its slice has ended. */
  #plannedMs: number | undefined
  /** How long the previous slice had to wait for its turn. */
  #lastWaitMs = 0
  /** The time that the streams of peers have taken since the next turn was requested. */
  #peersMs = 0
  /** The time that calls took between the last slices, and when that was measured. */
  #callsMs = 0
  #callsMeasuredMs = Number.NEGATIVE_INFINITY
  #restUntilMs = 0
  #restTimer: Timer | undefined

  constructor(clock: Clock, scheduler: Scheduler) {
    this.clock = clock
    this.scheduler = scheduler
  }

  /** The time since the last call of a client, which is infinite before the first. */
  get quietMs(): number {
    return this.clock.monotonicMs() - this.#lastCallMs
  }

  /** Whether calls are arriving, however few, so that other work has to take short steps. */
  get hasCalls(): boolean {
    return this.quietMs < QUIET_MS
  }

  /** Whether other work has to leave the CPU to calls now. With few calls, that holds only briefly after each. */
  get isShared(): boolean {
    return this.clock.monotonicMs() < this.#sharedUntilMs
  }

  /** @param isShort whether the client sends only a few operations at a time, and so would notice a delay */
  recordCall(nowMs: number, isShort: boolean): void {
    this.#lastCallMs = nowMs
    this.#sharedUntilMs = Math.min(
      nowMs + QUIET_MS,
      Math.max(nowMs, this.#sharedUntilMs) + SHARED_MS_PER_CALL,
    )
    if (isShort) this.#lastShortCallMs = nowMs
  }

  /** How long one stream or task may work before it lets the others in. */
  sliceMs(nowMs: number): number {
    return nowMs - this.#lastShortCallMs < QUIET_MS ? SLICE_MS : QUIET_SLICE_MS
  }

  /**
   * How long the stream of a peer may work. On a saturated node that is as long as the calls take in one turn, because
   * a follower that falls behind fails the writes of all clients.
   */
  peerSliceMs(nowMs: number): number {
    const callsMs = nowMs - this.#callsMeasuredMs < QUIET_MS ? this.#callsMs : 0
    return Math.max(this.sliceMs(nowMs), Math.min(SLICE_MS_MAX, callsMs))
  }

  /** Records the work of a peer's stream, which must not count as calls. Otherwise slices would lengthen each other. */
  recordPeerWork(ms: number): void {
    this.#peersMs += ms
  }

  /** @param step does a little work, and returns whether more is left */
  task(kind: WorkKind, step: () => boolean, urgency: () => Urgency = () => CAN_WAIT): Task {
    let state: 'asleep' | 'queued' | 'cancelled' = 'asleep'
    const runnable: Runnable = {
      urgency: () => (state === 'cancelled' ? URGENT : urgency()),
      step: () => {
        if (state === 'cancelled') return false
        state = 'asleep'
        // The step may have woken or cancelled its own task.
        if (!step() || state !== 'asleep') return false
        state = 'queued'
        return true
      },
    }
    return {
      wake: () => {
        if (state !== 'asleep') return
        state = 'queued'
        this.#enqueue(kind, runnable)
      },
      cancel: () => {
        state = 'cancelled'
      },
    }
  }

  /** Resolves at the start of a slice for an async function, which may then work until `isSliceOver` or it waits. */
  turn(kind: WorkKind, urgency: Urgency = CAN_WAIT): Promise<void> {
    return new Promise((resolve) => {
      const step = (): 'resumed' => {
        resolve()
        return 'resumed'
      }
      this.#enqueue(kind, { urgency: () => urgency, step })
    })
  }

  /** Counts a step, and returns whether it was the last of its slice. Outside a slice, the result is true. */
  isSliceOver(): boolean {
    this.#steppedMs += STEP_MS_MIN
    return Math.max(this.#steppedMs, this.clock.monotonicMs()) >= this.#sliceEndMs
  }

  /** Adds work that ran outside the scheduler to the running slice. The limit leaves out pauses of the process. */
  charge(ms: number): void {
    this.#steppedMs += Math.min(SLICE_MS_MAX, ms)
  }

  #enqueue(kind: WorkKind, runnable: Runnable): void {
    let group = this.#groups.find((one) => one.kind === kind)
    if (group === undefined) {
      group = { kind, queue: [], pass: 0 }
      this.#groups.push(group)
    }
    // A group saves up no time while it has no work.
    group.pass = Math.max(group.pass, this.#pass)
    group.queue.push(runnable)
    this.#plan()
  }

  #plan(): void {
    if (this.#plannedMs !== undefined || this.#next() === undefined) return
    this.#plannedMs = this.clock.monotonicMs()
    this.#peersMs = 0
    this.scheduler.nextTurn(this.#runSlice)
  }

  #next(): Group | undefined {
    let next: Group | undefined
    for (const group of this.#groups) {
      if (group.queue.length === 0 || (this.#restTimer !== undefined && urgencyOf(group) < URGENT)) continue
      if (next === undefined || group.pass < next.pass) next = group
    }
    return next
  }

  readonly #runSlice = (): void => {
    const group = this.#next()
    const startMs = this.clock.monotonicMs()
    const waitMs = startMs - (this.#plannedMs ?? startMs) - this.#peersMs
    if (group === undefined) {
      this.#plannedMs = undefined
      return
    }
    this.onSlice?.(group.kind, startMs)
    const urgency = urgencyOf(group)
    // A single long wait is a pause of the process, and only two in a row show a busy node.
    this.#callsMs = Math.min(waitMs, this.#lastWaitMs)
    this.#callsMeasuredMs = startMs
    this.#lastWaitMs = waitMs
    const owedMs = this.#callsMs * weightOf(urgency)
    this.#steppedMs = startMs
    this.#sliceEndMs = startMs + Math.max(this.sliceMs(startMs), Math.min(SLICE_MS_MAX, owedMs))
    let result: boolean | 'resumed' = false
    try {
      do {
        const runnable = group.queue.shift() as Runnable // the loop ends with the queue
        result = runnable.step()
        if (result === true) group.queue.push(runnable)
      } while (result !== 'resumed' && !this.isSliceOver() && group.queue.length > 0)
    } finally {
      if (result === 'resumed') this.scheduler.endOfTurn(() => this.#endSlice(group, urgency, startMs))
      else this.#endSlice(group, urgency, startMs)
    }
  }

  #endSlice(group: Group, urgency: Urgency, startMs: number): void {
    const nowMs = this.clock.monotonicMs()
    const tookMs = Math.max(nowMs - startMs, this.#steppedMs - startMs, STEP_MS_MIN)
    this.times.record(group.kind, startMs, nowMs)
    this.#pass = Math.max(this.#pass, group.pass)
    group.pass = this.#pass + tookMs / weightOf(urgency)
    this.#sliceEndMs = Number.NEGATIVE_INFINITY
    this.#plannedMs = undefined
    if (urgency < URGENT && this.isShared) {
      // All work that can wait rests together, so it has the share of the kind that is in the greatest hurry.
      const share = Math.max(urgency, ...this.#groups.map(urgencyOf).filter((other) => other < URGENT))
      this.#rest(startMs, tookMs / share, nowMs)
    }
    this.#plan()
  }

  /** @param periodMs the time in which the last slice has exactly its share */
  #rest(startMs: number, periodMs: number, nowMs: number): void {
    // A timer that was late is made up for, and a pause of the process within a slice is not paid for.
    this.#restUntilMs = Math.min(
      nowMs + SLICE_MS_MAX,
      this.#sharedUntilMs,
      Math.max(this.#restUntilMs, startMs - REST_MS_MIN) + periodMs,
    )
    if (this.#restUntilMs - nowMs < REST_MS_MIN) return
    this.#restTimer = this.scheduler.after(Math.floor(this.#restUntilMs - nowMs), () => {
      this.#restTimer = undefined
      this.#plan()
    })
  }
}

/** A kind is as urgent as its most urgent task. */
function urgencyOf({ queue }: Group): Urgency {
  let urgency = UNHURRIED
  for (let i = 0; i < queue.length && urgency < URGENT; i++)
    urgency = Math.max(urgency, queue[i]?.urgency() ?? 0)
  return Math.min(URGENT, urgency)
}

function weightOf(urgency: Urgency): number {
  return Math.max(WEIGHT_MIN, urgency ** 2)
}
