/**
 * One simulated machine: the clock and scheduler of a process on it. The clock may run fast or slow and jump. The
 * process can be paused (SIGSTOP, a stalled event loop) and crash, and the whole machine can be suspended.
 *
 * A paused process runs nothing while time passes. When it resumes, it handles what it missed in the order of Node.js:
 * first all overdue timers, then network input, then tasks deferred to the next event-loop turn. So it may give up on a
 * peer whose answer is already waiting, as real processes do. Tasks of a crashed process never run.
 *
 * A suspended machine (a virtual machine that is paused for migration or a snapshot) runs nothing either, and its
 * clocks stop. Nothing on it indicates that time has passed, and no timer is overdue when it resumes.
 */

import type { Clock } from '../kernel/clock.ts'
import type { Scheduler, Timer } from '../kernel/scheduler.ts'
import type { Runnable, VirtualTime } from './virtual-time.ts'

/**
 * The minimum positive delay of a timer. Smaller delays vanish in floating-point addition, so a timer that rearms
 * itself for its remaining delay would loop forever.
 */
const DELAY_MIN_MS = 1e-6

type Phase = 'timers' | 'network' | 'turn'

export class SimulatedHost implements Clock, Scheduler {
  readonly name: string
  readonly #time: VirtualTime
  /** The incarnation number of the process, which each crash increments. Tasks of an earlier incarnation never run. */
  #incarnation = 0
  #paused = false
  #held: Record<Phase, HostTask[]> = { timers: [], network: [], turn: [] }
  /** Milliseconds of this clock per millisecond of virtual time. */
  #rate = 1
  #rateSinceMs = 0
  #monotonicThenMs = 0
  #wallOffsetMs = 0
  /** The virtual time at which the machine was suspended, or undefined if it is not suspended. */
  #suspendedMs: number | undefined
  /** The total virtual time for which the machine's clocks have been stopped. */
  #lostMs = 0
  /** Virtual time at which the clocks last resumed. */
  #wokeMs = Number.NEGATIVE_INFINITY
  /**
   * Set to true whenever a task runs on this host. The host never resets the flag, so an observer must reset it after
   * each check.
   */
  active = false

  constructor(name: string, time: VirtualTime) {
    this.name = name
    this.#time = time
  }

  monotonicMs(): number {
    if (this.#suspendedMs !== undefined) return this.#monotonicThenMs
    return this.#monotonicThenMs + (this.#time.monotonicMs() - this.#rateSinceMs) * this.#rate
  }

  wallMs(): number {
    return this.#time.wallMs() + (this.monotonicMs() - this.#time.monotonicMs()) + this.#wallOffsetMs
  }

  after(delayMs: number, task: () => void): Timer {
    const armed = new HostTask(this, 'timers', task)
    // Convert the delay to virtual time, since this machine's clock may run fast or slow. A positive delay is at least
    // DELAY_MIN_MS, so that the clock really advances.
    armed.timer = this.#time.arm(delayMs > 0 ? Math.max(DELAY_MIN_MS, delayMs / this.#rate) : 0, armed)
    return armed
  }

  endOfTurn(task: () => void): void {
    this.#time.armEndOfTurn(new HostTask(this, 'turn', task))
  }

  nextTurn(task: () => void): void {
    this.#time.arm(0, new HostTask(this, 'turn', task))
  }

  /** Handles input from the network or disk: at once, or when the process resumes. Input keeps its order. */
  receive(task: () => void): void {
    const { network } = this.#held
    if (this.#paused || network.length > 0) network.push(new HostTask(this, 'network', task))
    else this.#run(task)
  }

  /**
   * Simulates a device such as a disk. `work` runs after the delay, even while the process is paused, and returns a
   * callback that is then delivered to the process. Neither function runs if the process has ended.
   */
  fromDevice(delayMs: number, work: () => () => void): void {
    const life = this.#incarnation
    this.#time.after(delayMs, () => {
      if (life === this.#incarnation) this.receive(work())
    })
  }

  owns(task: Runnable): boolean {
    return task instanceof HostTask && task.host === this
  }

  get paused(): boolean {
    return this.#paused
  }

  get life(): number {
    return this.#incarnation
  }

  /** Makes the machine's clocks run fast (1.05) or slow (0.95) from now on. Armed timers are not affected. */
  setClockRate(rate: number): void {
    this.#monotonicThenMs = this.monotonicMs()
    this.#rateSinceMs = this.#time.monotonicMs()
    this.#rate = rate
  }

  /** Moves the wall clock forward or back, as an administrator or NTP would. */
  jumpWallClock(ms: number): void {
    this.#wallOffsetMs += ms
  }

  pause(): void {
    this.#paused = true
  }

  /**
   * Stops the whole machine, including its clocks, until `resume`. Call `jumpWallClock` afterwards to simulate a wall
   * clock that is corrected at once, so that only the monotonic clock has lost time.
   */
  suspend(): void {
    if (this.#suspendedMs !== undefined) return
    this.#monotonicThenMs = this.monotonicMs()
    this.#suspendedMs = this.#time.monotonicMs()
    this.#paused = true
  }

  /**
   * Returns whether the machine's clocks were stopped at any moment of the last `ms` milliseconds, which makes their
   * measurements unreliable.
   */
  lostTimeWithin(ms: number): boolean {
    return this.#suspendedMs !== undefined || this.#time.monotonicMs() - this.#wokeMs < ms
  }

  resume(): void {
    if (!this.#paused) return
    const suspendedMs = this.#suspendedMs
    this.#startClocks()
    this.#paused = false
    const { timers, network, turn } = this.#held
    this.#held = { timers: [], network, turn: [] }
    for (const task of timers) {
      // After a suspension, a timer still has to wait for its remaining delay, because the machine's clock was stopped.
      const leftMs = suspendedMs === undefined ? 0 : task.dueMs - suspendedMs
      task.lostMs = this.#lostMs
      task.timer = this.#time.arm(leftMs, task)
    }
    // Pending input is read at once: frames of a stream that arrived together are handled in one event-loop turn.
    this.#time.arm(0, {
      run: () => {
        while (!this.#paused && network.length > 0) network.shift()?.run()
      },
    })
    for (const task of turn) this.#time.arm(0, task)
  }

  /** Ends the process and drops all its tasks. The host can then run a new process. */
  crash(): void {
    this.#startClocks()
    this.#incarnation++
    this.#paused = false
    this.#held = { timers: [], network: [], turn: [] }
  }

  /** Runs a due task, or holds it until the process resumes. Tasks of a crashed process are dropped. */
  perform(armed: HostTask): void {
    if (armed.life !== this.#incarnation || armed.cancelled) return
    if (this.#paused) {
      armed.dueMs = this.#time.monotonicMs()
      this.#held[armed.phase].push(armed)
    } else if (armed.phase === 'timers' && armed.lostMs < this.#lostMs) {
      const leftMs = this.#lostMs - armed.lostMs
      armed.lostMs = this.#lostMs
      armed.timer = this.#time.arm(leftMs, armed)
    } else {
      this.#run(armed.task)
    }
  }

  /** The total virtual time for which the machine's clocks have been stopped. */
  get lostMs(): number {
    return this.#lostMs
  }

  #startClocks(): void {
    if (this.#suspendedMs === undefined) return
    const nowMs = this.#time.monotonicMs()
    this.#lostMs += nowMs - this.#suspendedMs
    this.#suspendedMs = undefined
    this.#rateSinceMs = nowMs
    this.#wokeMs = nowMs
  }

  #run(task: () => void): void {
    this.active = true
    task()
  }
}

/** A task of a process. It is dropped when the process ends. */
class HostTask implements Timer, Runnable {
  readonly host: SimulatedHost
  readonly phase: Phase
  readonly task: () => void
  readonly life: number
  cancelled = false
  timer: Timer | undefined
  /** The host's `lostMs` (total time suspended) when the task was armed. */
  lostMs: number
  /** The virtual time at which the task became due while the process was paused. */
  dueMs = 0

  constructor(host: SimulatedHost, phase: Phase, task: () => void) {
    this.host = host
    this.phase = phase
    this.task = task
    this.life = host.life
    this.lostMs = host.lostMs
  }

  run(): void {
    this.host.perform(this)
  }

  cancel(): void {
    this.cancelled = true
    this.timer?.cancel()
  }
}
