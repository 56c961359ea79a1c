/**
 * Executes the job runs that the topology assigns to this process (their owner), and commits their results.
 *
 * A run is aborted when it is reassigned or cancelled, when it exceeds its time limit, or when the node stops. It is
 * also aborted after `OWNERSHIP_MS` without contact with a majority of the voters, because this process would not learn
 * of a reassignment. The coordinator waits longer than that before it reassigns a run (job-driver.ts), so two processes
 * never execute a run at the same time. If contact returns and the run was not reassigned, it starts again here as a
 * new attempt.
 *
 * A result is proposed repeatedly, until the topology contains the result or names another owner.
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

/** A run is `lost` if it was reassigned, `uncertain` if it may have been, and `late` if it exceeded its time limit. */
type StopReason = 'lost' | 'uncertain' | 'cancelled' | 'late' | 'stopping'

interface Execution {
  readonly run: OpenRun
  readonly abort: AbortController
  readonly startedMs: number
  timeoutTimer: Timer | undefined
  stop: StopReason | undefined
  progress: RunProgress | undefined
  /** The result; undefined while the run continues. */
  end: { readonly outcome: 'done' | 'failed'; readonly result: string } | undefined
  /** The topology change that commits the result. It is built once, so that repeated proposals are identical. */
  endChange: TopologyChange | undefined
}

export class JobRunner {
  readonly #ports: JobRunnerPorts
  readonly #kinds = new Map<string, JobKind>()
  /** The runs on this node, by job name. */
  readonly #executions = new Map<string, Execution>()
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
    return this.#executions.get(job)?.progress
  }

  /** Starts and stops runs to match the newest topology. */
  adopted(): void {
    const runs = this.#ports.topology()?.jobs?.runs
    if (runs === undefined || (runs.length === 0 && this.#executions.size === 0)) return
    for (const [job, execution] of this.#executions) {
      const openRun = runs.find((one) => isSameRun(one, execution.run))
      const isOurs = openRun !== undefined && this.#owns(openRun) && openRun.attempt === execution.run.attempt
      if (!isOurs) this.#stop(execution, 'lost')
      else if (openRun.isCancelled) this.#stop(execution, 'cancelled')
      if (!isOurs && execution.end !== undefined) this.#executions.delete(job)
    }
    if (this.#isStopping) return
    for (const run of runs) if (this.#owns(run) && !this.#executions.has(run.job)) this.#begin(run)
  }

  /** Aborts all runs because this node is stopping. Other nodes will take them over. */
  stop(): void {
    this.#isStopping = true
    this.#timer.cancel()
    for (const execution of this.#executions.values()) this.#stop(execution, 'stopping')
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
    const execution: Execution = {
      run,
      abort: new AbortController(),
      startedMs: clock.monotonicMs(),
      timeoutTimer: undefined,
      stop: undefined,
      progress: undefined,
      end: undefined,
      endChange: undefined,
    }
    this.#executions.set(job, execution)
    execution.timeoutTimer = scheduler.after(timeLimitMs, () => this.#stop(execution, 'late'))
    this.#timer.wake()
    log.info('job begins', { job, atMs, attempt, kind })
    if (run.isCancelled) this.#stop(execution, 'cancelled')
    const context: JobContext = {
      run: { job, atMs, attempt, isManual, kind },
      spec: specOf(run.spec),
      isDryRun,
      signal: execution.abort.signal,
      check: () => {
        if (execution.stop === undefined && !this.#isOwnershipCertain()) this.#stop(execution, 'uncertain')
        if (execution.stop !== undefined) throw execution.abort.signal.reason as CacheError
      },
      report: (progress) => {
        execution.progress = progress
      },
    }
    this.#execute(context).then(
      (result) => this.#onFinished(execution, 'done', result),
      (error: unknown) => this.#onFinished(execution, 'failed', toCacheError(error).message),
    )
  }

  async #execute(context: JobContext): Promise<string> {
    const { kind } = context.run
    const jobKind = this.#kinds.get(kind)
    if (jobKind === undefined)
      throw new CacheError(
        'UNSUPPORTED',
        `this node does not support jobs of kind ${kind}: it may run an older release`,
      )
    context.check()
    return jobKind.run(context)
  }

  #stop(execution: Execution, stopReason: StopReason): void {
    // A finished run keeps its result, whoever owns it now.
    if (execution.end !== undefined || execution.stop !== undefined) return
    execution.stop = stopReason
    execution.timeoutTimer?.cancel()
    execution.abort.abort(new CacheError('ABORTED', reasonOf(stopReason, execution.run)))
  }

  #onFinished(execution: Execution, outcome: 'done' | 'failed', result: string): void {
    execution.timeoutTimer?.cancel()
    execution.end = { outcome, result: oneLine(result) }
    const { job, atMs, attempt } = execution.run
    const ms = Math.round(this.#ports.clock.monotonicMs() - execution.startedMs)
    const logFields = { job, atMs, attempt, outcome, result: execution.end.result, ms }
    if (outcome === 'failed') this.#ports.log.warn('job ends', logFields)
    else this.#ports.log.info('job ends', logFields)
    if (this.#isStopping && outcome === 'failed') return
    if (execution.stop === 'lost') {
      this.#executions.delete(job)
      this.adopted()
    } else {
      this.#commitEnd(execution)
      this.#timer.wake()
    }
  }

  #commitEnd(execution: Execution): void {
    const { run, end, stop } = execution
    if (end === undefined) return
    execution.endChange ??= this.#buildEndChange(run, end, stop)
    this.#ports.propose(execution.endChange)
  }

  #buildEndChange(
    run: OpenRun,
    end: NonNullable<Execution['end']>,
    stop: StopReason | undefined,
  ): TopologyChange {
    const { job, atMs, isManual, attempt } = run
    const name = { job, atMs, isManual }
    const nowMs = Math.max(0, Math.round(this.#ports.clock.wallMs()))
    const wasAbandoned = stop === 'uncertain' && end.outcome === 'failed'
    if (wasAbandoned && attempt < ATTEMPTS_MAX)
      return { kind: 'JobTaken', run: name, attempt: attempt + 1, owner: this.#ports.self, startedMs: nowMs }
    const isCancelled = stop === 'cancelled' && end.outcome === 'failed'
    const outcome = isCancelled ? 'cancelled' : end.outcome
    return { kind: 'JobEnded', run: name, attempt, outcome, result: end.result, endedMs: nowMs }
  }

  /** The periodic check of ownership and uncommitted results. @returns whether another check is needed */
  #check(): boolean {
    const isCertain = this.#isOwnershipCertain()
    for (const execution of this.#executions.values()) {
      if (execution.end !== undefined) {
        if (isCertain) this.#commitEnd(execution)
      } else if (!isCertain) this.#stop(execution, 'uncertain')
    }
    this.adopted()
    const runs = this.#ports.topology()?.jobs?.runs ?? []
    return !this.#isStopping && (this.#executions.size > 0 || runs.some((run) => this.#owns(run)))
  }
}

function reasonOf(stopReason: StopReason, { job, timeLimitMs }: OpenRun): string {
  switch (stopReason) {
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

/** Makes a result one short line of valid Unicode, so that all nodes decode the same text from the topology. */
function oneLine(text: string): string {
  // The round trip through a Buffer replaces lone surrogates, which have no UTF-8 encoding.
  const clean = Buffer.from(text.replace(/\s+/g, ' ').trim()).toString()
  return clean.length <= RESULT_LENGTH_MAX
    ? clean
    : Buffer.from(clean.slice(0, RESULT_LENGTH_MAX - 2)).toString()
}
