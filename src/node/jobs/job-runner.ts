/**
 * Executes the runs that the topology record assigns to this process, and commits their results.
 *
 * A run starts when a record names this process as its owner. It ends here when a later record reassigns it, when it is
 * cancelled or exceeds its time limit, when the node stops, or when ownership is no longer certain: after
 * `OWNERSHIP_MS` without contact with a majority of the voters, another process may have taken it over. Others wait
 * longer than that before they take over (job-driver.ts), so two processes never execute one run at the same time. If
 * contact returns and no other process took the run, it starts again here as another attempt.
 *
 * A result is proposed until a record shows it, or shows that the run belongs to another process.
 */

import type { JobContext, JobKind, JobSpec, RunProgress } from '../../jobs/job-kind.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Log } from '../../kernel/log.ts'
import { onDemand, type Scheduler, type SleepingTimer, type Timer } from '../../kernel/scheduler.ts'
import type { TopologyChange } from '../../topology/changes.ts'
import { ATTEMPTS_MAX, isSameRun, type OpenRun, RESULT_LENGTH_MAX } from '../../topology/jobs.ts'
import type { ProcessName } from '../../topology/process-name.ts'
import type { Topology } from '../../topology/topology.ts'

export interface JobRunnerPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly log: Log
  readonly self: ProcessName
  topology(): Topology | undefined
  /** Monotonic time of the last proof of contact with a majority of the voters. */
  voterContactMs(): number
  propose(change: TopologyChange): void
}

/** How long a run still belongs to this process after its last contact with a majority of the voters. */
export const OWNERSHIP_MS: number = 3000
const CHECK_MS = 500

type StopReason = 'lost' | 'uncertain' | 'cancelled' | 'late' | 'stopping'

interface Running {
  readonly run: OpenRun
  readonly abort: AbortController
  readonly startedMs: number
  limit: Timer | undefined
  stop: StopReason | undefined
  progress: RunProgress | undefined
  /** The result; undefined while the run continues. */
  end: { readonly outcome: 'done' | 'failed'; readonly result: string } | undefined
  /** The change that commits the result; identical on each attempt. */
  ending: TopologyChange | undefined
}

export class JobRunner {
  readonly #ports: JobRunnerPorts
  readonly #kinds = new Map<string, JobKind>()
  /** The runs on this node, by job name. */
  readonly #running = new Map<string, Running>()
  readonly #timer: SleepingTimer
  #isStopping = false

  constructor(ports: JobRunnerPorts) {
    this.#ports = ports
    this.#timer = onDemand(ports.scheduler, CHECK_MS, () => this.#check())
  }

  register(kind: JobKind): void {
    this.#kinds.set(kind.kind, kind)
  }

  /** Progress of a run on this node. */
  progress(job: string): RunProgress | undefined {
    return this.#running.get(job)?.progress
  }

  /** Starts and stops runs to match the newest topology. */
  adopted(): void {
    const runs = this.#ports.topology()?.jobs?.runs
    if (runs === undefined || (runs.length === 0 && this.#running.size === 0)) return
    for (const [job, running] of this.#running) {
      const open = runs.find((one) => isSameRun(one, running.run))
      const isOurs = open !== undefined && this.#owns(open) && open.attempt === running.run.attempt
      if (!isOurs) this.#stop(running, 'lost')
      else if (open.isCancelled) this.#stop(running, 'cancelled')
      if (!isOurs && running.end !== undefined) this.#running.delete(job)
    }
    if (this.#isStopping) return
    for (const run of runs) if (this.#owns(run) && !this.#running.has(run.job)) this.#begin(run)
  }

  /** The node stops; other nodes continue its runs. */
  stop(): void {
    this.#isStopping = true
    this.#timer.cancel()
    for (const running of this.#running.values()) this.#stop(running, 'stopping')
  }

  #owns({ owner }: OpenRun): boolean {
    const { nodeId, incarnation } = this.#ports.self
    return owner.nodeId === nodeId && owner.incarnation === incarnation
  }

  #isOwnershipCertain(): boolean {
    return this.#ports.clock.monotonicMs() - this.#ports.voterContactMs() < OWNERSHIP_MS
  }

  #begin(run: OpenRun): void {
    const { clock, scheduler, log } = this.#ports
    // The periodic check starts the run later, once ownership is certain.
    if (!this.#isOwnershipCertain()) {
      this.#timer.wake()
      return
    }
    const { job, atMs, attempt, isManual, kind, isDryRun, timeLimitMs } = run
    const running: Running = {
      run,
      abort: new AbortController(),
      startedMs: clock.monotonicMs(),
      limit: undefined,
      stop: undefined,
      progress: undefined,
      end: undefined,
      ending: undefined,
    }
    this.#running.set(job, running)
    running.limit = scheduler.after(timeLimitMs, () => this.#stop(running, 'late'))
    this.#timer.wake()
    log.info('job begins', { job, atMs, attempt, kind })
    if (run.isCancelled) this.#stop(running, 'cancelled')
    const context: JobContext = {
      run: { job, atMs, attempt, isManual, kind },
      spec: specOf(run.spec),
      isDryRun,
      signal: running.abort.signal,
      check: () => {
        if (running.stop === undefined && !this.#isOwnershipCertain()) this.#stop(running, 'uncertain')
        if (running.stop !== undefined) throw running.abort.signal.reason as CacheError
      },
      report: (progress) => {
        running.progress = progress
      },
    }
    this.#work(context).then(
      (result) => this.#settled(running, 'done', result),
      (error: unknown) => this.#settled(running, 'failed', toCacheError(error).message),
    )
  }

  async #work(context: JobContext): Promise<string> {
    const { kind } = context.run
    const known = this.#kinds.get(kind)
    if (known === undefined)
      throw new CacheError(
        'UNSUPPORTED',
        `this node does not support jobs of kind ${kind}: it may run an older release`,
      )
    context.check()
    return known.run(context)
  }

  #stop(running: Running, why: StopReason): void {
    // A finished run keeps its result, whoever owns it now.
    if (running.end !== undefined || running.stop !== undefined) return
    running.stop = why
    running.limit?.cancel()
    running.abort.abort(new CacheError('ABORTED', reasonOf(why, running.run)))
  }

  #settled(running: Running, outcome: 'done' | 'failed', result: string): void {
    running.limit?.cancel()
    running.end = { outcome, result: oneLine(result) }
    const { job, atMs, attempt } = running.run
    const ms = Math.round(this.#ports.clock.monotonicMs() - running.startedMs)
    const logFields = { job, atMs, attempt, outcome, result: running.end.result, ms }
    if (outcome === 'failed') this.#ports.log.warn('job ends', logFields)
    else this.#ports.log.info('job ends', logFields)
    if (this.#isStopping && outcome === 'failed') return
    if (running.stop === 'lost') {
      this.#running.delete(job)
      this.adopted()
    } else {
      this.#commitEnd(running)
      this.#timer.wake()
    }
  }

  #commitEnd(running: Running): void {
    const { run, end, stop } = running
    if (end === undefined) return
    running.ending ??= this.#ending(run, end, stop)
    this.#ports.propose(running.ending)
  }

  #ending(run: OpenRun, end: NonNullable<Running['end']>, stop: StopReason | undefined): TopologyChange {
    const { job, atMs, isManual, attempt } = run
    const name = { job, atMs, isManual }
    const nowMs = Math.max(0, Math.round(this.#ports.clock.wallMs()))
    const wasGivenUp = stop === 'uncertain' && end.outcome === 'failed'
    if (wasGivenUp && attempt < ATTEMPTS_MAX)
      return { kind: 'JobTaken', run: name, attempt: attempt + 1, owner: this.#ports.self, startedMs: nowMs }
    const isCancelled = stop === 'cancelled' && end.outcome === 'failed'
    const outcome = isCancelled ? 'cancelled' : end.outcome
    return { kind: 'JobEnded', run: name, attempt, outcome, result: end.result, endedMs: nowMs }
  }

  /** The periodic check of ownership and uncommitted results. @returns whether another check is needed */
  #check(): boolean {
    const isCertain = this.#isOwnershipCertain()
    for (const running of this.#running.values()) {
      if (running.end !== undefined) {
        if (isCertain) this.#commitEnd(running)
      } else if (!isCertain) this.#stop(running, 'uncertain')
    }
    this.adopted()
    const runs = this.#ports.topology()?.jobs?.runs ?? []
    return !this.#isStopping && (this.#running.size > 0 || runs.some((run) => this.#owns(run)))
  }
}

function reasonOf(why: StopReason, { job, timeLimitMs }: OpenRun): string {
  switch (why) {
    case 'lost':
      return `${job} continues on another node`
    case 'uncertain':
      return `${job} was aborted: this node cannot reach the voters`
    case 'cancelled':
      return 'cancelled'
    case 'late':
      return `it took longer than its time limit of ${timeLimitMs} ms: raise timeLimit, or check why it was slow`
    case 'stopping':
      return 'the node is stopping'
  }
}

function specOf(text: string): JobSpec {
  const value: unknown = text === '' ? {} : JSON.parse(text)
  return typeof value === 'object' && value !== null ? (value as JobSpec) : {}
}

/** Normalizes text for the record: all nodes must read the same bytes. */
function oneLine(text: string): string {
  // The round trip through a Buffer replaces lone surrogates, which have no UTF-8 encoding.
  const clean = Buffer.from(text.replace(/\s+/g, ' ').trim()).toString()
  return clean.length <= RESULT_LENGTH_MAX
    ? clean
    : Buffer.from(clean.slice(0, RESULT_LENGTH_MAX - 2)).toString()
}
