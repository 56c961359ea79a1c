/**
 * Manages jobs, such as backups and cleanups, on one node. One execution of a job is a run. The node schedules runs
 * while it is the coordinator (job-driver.ts), executes the runs assigned to it (job-runner.ts), and lets operators
 * start runs by hand. A cluster without jobs needs no timer and no commit.
 */

import type { ProposalEnd } from '../../consensus/pending-proposals.ts'
import type { NodeCalls } from '../../control/node-calls.ts'
import type { JobKind, RunProgress } from '../../jobs/job-kind.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, invalidArgument, toCacheError } from '../../kernel/errors.ts'
import type { Log } from '../../kernel/log.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import * as is from '../../kernel/shapes.ts'
import type { Observer } from '../../observability/observer.ts'
import { isSameDefinition, wrongDefinition } from '../../topology/apply-jobs.ts'
import type { TopologyChange } from '../../topology/changes.ts'
import {
  type EndedRun,
  isSameRun,
  type JobDefinition,
  type JobsRecord,
  NO_JOBS,
  type OpenRun,
  type RunName,
} from '../../topology/jobs.ts'
import type { ProcessName } from '../../topology/process-name.ts'
import { isUp, type Topology } from '../../topology/topology.ts'
import type { NodeModule } from '../node-module.ts'
import { JobDriver } from './job-driver.ts'
import { JobReports } from './job-reports.ts'
import { JobRunner } from './job-runner.ts'

export interface NodeJobsPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly log: Log
  readonly observer: Observer
  readonly self: ProcessName
  /** The jobs that the configuration defines. */
  readonly jobs: readonly JobDefinition[]
  readonly control: JobControl
  isAlive(process: ProcessName): boolean
}

/** The part of the control plane that jobs use. */
export interface JobControl {
  readonly topology: Topology | undefined
  readonly coordinator: string | undefined
  readonly calls: NodeCalls
  voterContactMs(): number
  isProvenDead(node: number): boolean
  propose(change: TopologyChange): void
  submit(change: TopologyChange): Promise<ProposalEnd>
}

/** A requested run. */
export interface RunRequest {
  /** The name of a defined job, or a new name for a one-off run. */
  readonly job: string
  /** What a one-off run does. It is ignored if the job is defined. */
  readonly work?: { readonly kind: string; readonly spec: object; readonly timeLimitMs: number }
  readonly isDryRun?: boolean
}

const SUBMIT_ATTEMPTS_MAX = 5
const PROGRESS_TOPIC = {
  name: 'progress',
  request: { job: is.text },
  reply: { progress: is.optional(is.recordOf({ done: is.figure, total: is.figure, text: is.text })) },
}
const PROGRESS_TIMEOUT_MS = 1000

export class NodeJobs implements NodeModule {
  readonly #ports: NodeJobsPorts
  readonly #driver: JobDriver
  readonly #runner: JobRunner
  readonly #reports: JobReports
  #timer: Timer | undefined
  #lastJobsRecord: JobsRecord | undefined
  readonly #endWaiters = new Set<() => void>()
  #isClosed = false

  constructor(ports: NodeJobsPorts) {
    this.#ports = ports
    const { control, clock, scheduler, log, observer, self } = ports
    this.#reports = new JobReports(log, observer, self)
    this.#driver = new JobDriver({
      clock,
      jobs: ports.jobs,
      isAlive: ports.isAlive,
      isProvenDead: (topology, process) => isProvenDead(control, topology, process),
      onInvalidSchedule: ({ name }, error) =>
        log.error('the schedule of a job cannot be parsed', {
          job: name,
          reason: toCacheError(error).message,
        }),
    })
    this.#runner = new JobRunner({
      clock,
      scheduler,
      log,
      self,
      topology: () => control.topology,
      voterContactMs: () => control.voterContactMs(),
      propose: (change) => control.propose(change),
    })
  }

  /** Lets other nodes query the progress of the runs on this node. */
  start(): void {
    this.calls.serve(PROGRESS_TOPIC, async ({ job }) => ({ progress: this.#runner.progress(job) }))
  }

  /** Adds a kind of work that this node can do. */
  register(kind: JobKind): void {
    this.#runner.register(kind)
    this.#reports.initCounters(kind.kind)
  }

  /** Calls that jobs make to other nodes. */
  get calls(): NodeCalls {
    return this.#ports.control.calls
  }

  get record(): JobsRecord {
    return this.#ports.control.topology?.jobs ?? NO_JOBS
  }

  /**
   * Asks the owner of a run for its progress. Returns undefined if the owner reports no progress or does not answer.
   */
  async progressOf({ job, owner }: OpenRun): Promise<RunProgress | undefined> {
    const options = { timeoutMs: PROGRESS_TIMEOUT_MS }
    const reply = await this.calls.call(owner.nodeId, PROGRESS_TOPIC, { job }, options).catch(() => undefined)
    return reply?.progress
  }

  onTopology(): void {
    if (this.#isClosed) return
    const { jobs } = this.#ports.control.topology ?? {}
    if (jobs !== this.#lastJobsRecord) {
      const { topology, coordinator } = this.#ports.control
      if (topology !== undefined) this.#reports.adopted(this.#lastJobsRecord, topology, coordinator)
      this.#lastJobsRecord = jobs
      for (const notifyWaiter of [...this.#endWaiters]) notifyWaiter()
    }
    this.#runner.adopted()
    this.#runDriver()
  }

  /**
   * Starts a run now, on this node.
   * @returns the identity of the run, once its start is committed
   * @throws CacheError INVALID_ARGUMENT when there is no such job or it runs already, NOT_READY, UNAVAILABLE,
   *    OUTCOME_UNKNOWN
   */
  async run({ job, work, isDryRun = false }: RunRequest): Promise<RunName> {
    const definedJob = this.record.jobs.find(({ name }) => name === job)
    const { kind, spec, timeLimitMs } = definedJob ?? definitionOf(job, work)
    let atMs = this.#wallMs()
    for (let attempt = 0; attempt < SUBMIT_ATTEMPTS_MAX; attempt++, atMs++) {
      const openRun = this.record.runs.find((run) => run.job === job)
      if (openRun !== undefined)
        throw invalidArgument(
          `${job} is running on ${openRun.owner.nodeId} since ${new Date(openRun.startedMs).toISOString()}: wait for it, or cancel it with \`ringcache jobs cancel ${job}\``,
        )
      const name = { job, atMs, isManual: true }
      if (this.record.history.some((run) => isSameRun(run, name))) continue
      const runFields = { ...name, kind, spec, timeLimitMs, isDryRun }
      const run = { ...runFields, owner: this.#ports.self, startedMs: this.#wallMs() }
      const outcome = await this.#submit({ kind: 'JobStarted', run })
      if (outcome.kind === 'committed' || this.#findRun(name) !== undefined) return name
      if (outcome.kind === 'expired') throw unknownOutcome()
    }
    throw new CacheError('UNAVAILABLE', `the run of ${job} was refused: try again`)
  }

  /**
   * Resolves with the result of the run; rejects with the signal's reason.
   * @throws CacheError INVALID_ARGUMENT when the run is no longer known
   */
  whenEnded(name: RunName, signal?: AbortSignal): Promise<EndedRun> {
    return new Promise((resolve, reject) => {
      const unsubscribe = (): void => {
        this.#endWaiters.delete(checkEnded)
        signal?.removeEventListener('abort', onAbort)
      }
      const onAbort = (): void => {
        unsubscribe()
        reject(signal?.reason as Error)
      }
      const checkEnded = (): void => {
        const { runs, history } = this.record
        const endedRun = history.find((run) => isSameRun(run, name))
        if (endedRun === undefined && runs.some((run) => isSameRun(run, name))) return
        unsubscribe()
        if (endedRun !== undefined) resolve(endedRun)
        else reject(new CacheError('INVALID_ARGUMENT', `that run of ${name.job} is not in the job history`))
      }
      this.#endWaiters.add(checkEnded)
      signal?.addEventListener('abort', onAbort, { once: true })
      checkEnded()
    })
  }

  /** @throws CacheError INVALID_ARGUMENT if the job is not running, NOT_READY, UNAVAILABLE, OUTCOME_UNKNOWN */
  async cancel(job: string): Promise<void> {
    const openRun = this.record.runs.find((run) => run.job === job)
    if (openRun === undefined) throw invalidArgument(`${job} is not running`)
    const { atMs, isManual, isCancelled } = openRun
    if (isCancelled) return
    const outcome = await this.#submit({ kind: 'JobCancelled', run: { job, atMs, isManual } })
    if (outcome.kind === 'expired') throw unknownOutcome()
  }

  /**
   * Adds this job to the cluster, or replaces the one of the same name.
   * @throws CacheError INVALID_ARGUMENT, NOT_READY, UNAVAILABLE, OUTCOME_UNKNOWN
   */
  async define(job: JobDefinition): Promise<void> {
    const wrong = wrongDefinition(job)
    if (wrong !== undefined) throw invalidArgument(wrong)
    for (let attempt = 0; attempt < SUBMIT_ATTEMPTS_MAX; attempt++) {
      const isDefined = this.record.jobs.some(({ name }) => name === job.name)
      const sinceMs = this.#wallMs()
      const outcome = await this.#submit({ kind: isDefined ? 'JobAltered' : 'JobDefined', job, sinceMs })
      if (outcome.kind === 'expired') throw unknownOutcome()
      if (outcome.kind === 'committed') return
      // A refusal is a success only if the job has this definition. Another node may have dropped the job instead.
      if (this.record.jobs.some((known) => known.name === job.name && isSameDefinition(known, job))) return
    }
    throw new CacheError('UNAVAILABLE', `the job ${job.name} could not be changed: try again`)
  }

  /** @throws CacheError INVALID_ARGUMENT if the job is running */
  async drop(name: string): Promise<void> {
    if (!this.record.jobs.some((job) => job.name === name)) return
    const outcome = await this.#submit({ kind: 'JobDropped', name })
    if (outcome.kind === 'expired') throw unknownOutcome()
    if (outcome.kind === 'refused' && this.record.jobs.some((job) => job.name === name))
      throw invalidArgument(`${name} is running: wait, or \`ringcache jobs cancel ${name}\` first`)
  }

  /** Stops scheduling and aborts this node's runs, because the node is stopping. Other nodes take the runs over. */
  drain(): void {
    this.#isClosed = true
    this.#timer?.cancel()
    this.#runner.stop()
  }

  #findRun(name: RunName): object | undefined {
    const { runs, history } = this.record
    return runs.find((run) => isSameRun(run, name)) ?? history.find((run) => isSameRun(run, name))
  }

  #submit(change: TopologyChange): Promise<ProposalEnd> {
    const { topology, coordinator } = this.#ports.control
    if (topology === undefined) throw new CacheError('NOT_READY', 'the cluster is still starting: try again')
    if (coordinator === undefined)
      throw new CacheError('UNAVAILABLE', 'no voter can be reached: see `ringcache status`')
    return this.#ports.control.submit(change)
  }

  #runDriver(): void {
    const { control, scheduler, jobs, self } = this.#ports
    const { topology, coordinator } = control
    this.#timer?.cancel()
    this.#timer = undefined
    if (this.#isClosed || topology === undefined) return
    const record = topology.jobs ?? NO_JOBS
    if (record.jobs.length === 0 && record.runs.length === 0 && jobs.length === 0) return
    const isMember = topology.nodes.some(
      ({ nodeId, incarnation, state }) =>
        nodeId === self.nodeId && incarnation === self.incarnation && isUp(state),
    )
    const { changes, waitMs } = this.#driver.step(topology, isMember && coordinator === self.nodeId)
    for (const change of changes) control.propose(change)
    this.#timer = scheduler.after(waitMs, () => this.#runDriver())
  }

  #wallMs(): number {
    return Math.max(0, Math.floor(this.#ports.clock.wallMs()))
  }
}

function definitionOf(
  job: string,
  work: RunRequest['work'],
): { kind: string; spec: string; timeLimitMs: number } {
  if (work === undefined)
    throw invalidArgument(`there is no job ${job}; \`ringcache jobs list\` shows all jobs`)
  return { kind: work.kind, spec: JSON.stringify(work.spec), timeLimitMs: Math.ceil(work.timeLimitMs) }
}

function isProvenDead(control: JobControl, topology: Topology, process: ProcessName): boolean {
  const nodeIndex = topology.nodes.findIndex(
    ({ nodeId, incarnation }) => nodeId === process.nodeId && incarnation === process.incarnation,
  )
  if (nodeIndex >= 0) return control.isProvenDead(nodeIndex)
  return topology.nodes.some(({ nodeId, state }) => nodeId === process.nodeId && state !== 'gone')
}

function unknownOutcome(): CacheError {
  return new CacheError(
    'OUTCOME_UNKNOWN',
    'no majority of the voters answered in time: the change may still be made; see `ringcache jobs list`',
  )
}
