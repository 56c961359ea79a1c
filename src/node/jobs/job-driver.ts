/**
 * Schedules recurring jobs, such as backups, on the coordinator. When a job is due, the driver creates a run and
 * assigns it to a node (its owner), or records the time as missed. If an owner is gone, its run is reassigned.
 *
 * All decisions follow from the topology and the clock, so a new coordinator continues seamlessly. If two nodes both
 * act as coordinator, the consensus accepts only one of their changes.
 *
 * The owner of a run is any active node, chosen by a hash of job and time, so that the coordinator does not do all the
 * work.
 */

import { nextDue } from '../../jobs/due.ts'
import { parseSchedule, type Schedule } from '../../jobs/schedule.ts'
import type { Clock } from '../../kernel/clock.ts'
import { xxh32 } from '../../kernel/hash.ts'
import { isProcessUp } from '../../topology/apply-jobs.ts'
import type { TopologyChange } from '../../topology/changes.ts'
import {
  ATTEMPTS_MAX,
  type JobDefinition,
  type JobRecord,
  NO_JOBS,
  type OpenRun,
  type RunName,
} from '../../topology/jobs.ts'
import type { ProcessName } from '../../topology/process-name.ts'
import type { Topology } from '../../topology/topology.ts'
import { OWNERSHIP_MS } from './job-runner.ts'

export interface JobDriverPorts {
  readonly clock: Clock
  /** The jobs that the configuration defines. */
  readonly jobs: readonly JobDefinition[]
  isAlive(process: ProcessName): boolean
  /** Whether the process has certainly stopped serving, and is not merely unreachable. */
  isProvenDead(topology: Topology, process: ProcessName): boolean
  /** Called when this node cannot parse the schedule of a job in the topology. */
  onInvalidSchedule(job: JobRecord, error: unknown): void
}

/** How long to wait before a run is reassigned. By then an owner that is only disconnected has aborted the run. */
const REASSIGN_AFTER_MS = 1.25 * OWNERSHIP_MS
/** A run that its owner has not ended this long after its time limit is recorded as failed. */
const OVERDUE_MS = 30_000
/** A proposed change that has not taken effect is proposed again after this time, with a new timestamp. */
const REPROPOSE_MS = 2000
/** The longest wait between two checks of the schedule. It is limited because the wall clock may jump. */
const WAIT_MAX_MS = 60_000
const BUSY_CHECK_MS = 500

export interface DriverStep {
  readonly changes: readonly TopologyChange[]
  /** How long to wait before the next call of `step`. */
  readonly waitMs: number
}

export class JobDriver {
  readonly #ports: JobDriverPorts
  readonly #schedules = new Map<string, Schedule | undefined>()
  /** When each attempt was first seen running (keys `open/…`), and when its owner was first seen gone (`gone/…`). */
  readonly #sinceMs = new Map<string, number>()
  readonly #proposedMs = new Map<string, number>()

  constructor(ports: JobDriverPorts) {
    this.#ports = ports
  }

  /** @param isCoordinator whether this node makes proposals; if not, only the waiting time matters */
  step(topology: Topology, isCoordinator: boolean): DriverStep {
    const { jobs, runs } = topology.jobs ?? NO_JOBS
    const nowMs = this.#ports.clock.monotonicMs()
    const wallMs = Math.max(0, Math.floor(this.#ports.clock.wallMs()))
    const changes: TopologyChange[] = []
    const propose = (key: string, change: TopologyChange): void => {
      const lastProposedMs = this.#proposedMs.get(key)
      if (!isCoordinator || (lastProposedMs !== undefined && nowMs - lastProposedMs < REPROPOSE_MS)) return
      this.#proposedMs.set(key, nowMs)
      changes.push(change)
    }
    let waitMs = WAIT_MAX_MS
    for (const job of this.#ports.jobs) {
      if (jobs.some(({ name }) => name === job.name)) continue
      waitMs = Math.min(waitMs, BUSY_CHECK_MS)
      propose(`define/${job.name}`, { kind: 'JobDefined', job, sinceMs: wallMs })
    }
    for (const job of jobs) {
      if (job.schedule === '' || runs.some((run) => run.job === job.name)) continue
      const schedule = this.#parsedSchedule(job)
      if (schedule === undefined) continue
      const due = nextDue(job, schedule, wallMs)
      if (due.kind === 'wait') {
        if (due.untilMs !== undefined) waitMs = Math.min(waitMs, Math.max(1, due.untilMs - wallMs))
        continue
      }
      waitMs = Math.min(waitMs, BUSY_CHECK_MS)
      const jobFields = { job: job.name, after: job.accountedMs }
      const key = `due/${job.name}/${job.accountedMs}/${due.kind}`
      if (due.kind === 'missed') {
        const { fromMs, toMs, count, reason } = due
        propose(key, { kind: 'JobMissed', ...jobFields, fromMs, toMs, count, reason })
        continue
      }
      const owner = this.chooseOwner(topology, { job: job.name, atMs: due.atMs, isManual: false }, 1)
      if (owner !== undefined)
        propose(key, { kind: 'JobClaimed', ...jobFields, atMs: due.atMs, owner, startedMs: wallMs })
    }
    for (const run of runs) {
      waitMs = Math.min(waitMs, BUSY_CHECK_MS)
      const change = this.#supervise(topology, run, nowMs, wallMs)
      if (change !== undefined) propose(`${change.kind}/${runKey(run)}`, change)
    }
    this.#dropOldTimes(runs, nowMs)
    return { changes, waitMs }
  }

  /** Chooses the owner of a run. Returns undefined if no node is available. */
  chooseOwner(topology: Topology, run: RunName, attempt: number): ProcessName | undefined {
    const candidates = topology.nodes
      .filter((node) => node.state === 'active' && this.#ports.isAlive(node))
      .sort((a, b) => (a.nodeId < b.nodeId ? -1 : 1))
    const name = Buffer.from(`${run.job}/${run.atMs}`)
    const chosenNode = candidates[(xxh32(name, 0, name.length, 0) + attempt) % Math.max(1, candidates.length)]
    return chosenNode && { nodeId: chosenNode.nodeId, incarnation: chosenNode.incarnation }
  }

  /** Returns the change that ends an overdue run, or that reassigns or ends a run whose owner is gone. */
  #supervise(topology: Topology, run: OpenRun, nowMs: number, wallMs: number): TopologyChange | undefined {
    const { job, atMs, isManual, attempt, owner, timeLimitMs } = run
    const name = { job, atMs, isManual }
    const openMs = nowMs - this.#firstSeenMs(`open/${runKey(run)}`, nowMs)
    const endChange = (outcome: 'failed' | 'cancelled', result: string): TopologyChange => {
      return { kind: 'JobEnded', run: name, attempt, outcome, result, endedMs: wallMs }
    }
    if (isProcessUp(topology, owner)) {
      this.#sinceMs.delete(`gone/${runKey(run)}`)
      return openMs > timeLimitMs + OVERDUE_MS
        ? endChange('failed', `${owner.nodeId} did not finish the run within its time limit`)
        : undefined
    }
    const goneMs = nowMs - this.#firstSeenMs(`gone/${runKey(run)}`, nowMs)
    if (goneMs < REASSIGN_AFTER_MS && !this.#ports.isProvenDead(topology, owner)) return undefined
    if (run.isCancelled) return endChange('cancelled', `${owner.nodeId}, which ran it, is gone`)
    if (attempt >= ATTEMPTS_MAX) return endChange('failed', `${attempt} nodes that ran it are gone`)
    const nextOwner = this.chooseOwner(topology, name, attempt + 1)
    if (nextOwner === undefined) return undefined
    return { kind: 'JobTaken', run: name, attempt: attempt + 1, owner: nextOwner, startedMs: wallMs }
  }

  #firstSeenMs(key: string, nowMs: number): number {
    const sinceMs = this.#sinceMs.get(key) ?? nowMs
    this.#sinceMs.set(key, sinceMs)
    return sinceMs
  }

  #dropOldTimes(runs: readonly OpenRun[], nowMs: number): void {
    const liveKeys = new Set(runs.flatMap((run) => [`open/${runKey(run)}`, `gone/${runKey(run)}`]))
    for (const key of this.#sinceMs.keys()) if (!liveKeys.has(key)) this.#sinceMs.delete(key)
    for (const [key, atMs] of this.#proposedMs) if (nowMs - atMs >= REPROPOSE_MS) this.#proposedMs.delete(key)
  }

  #parsedSchedule(job: JobRecord): Schedule | undefined {
    const key = `${job.name} ${job.timeZone} ${job.schedule}`
    if (this.#schedules.has(key)) return this.#schedules.get(key)
    // Only a few schedules are in use at a time, so clearing the whole cache is a cheap way to bound it.
    if (this.#schedules.size > 100) this.#schedules.clear()
    try {
      this.#schedules.set(key, parseSchedule(job.schedule, job.timeZone))
    } catch (error) {
      this.#schedules.set(key, undefined)
      this.#ports.onInvalidSchedule(job, error)
    }
    return this.#schedules.get(key)
  }
}

function runKey({ job, atMs, isManual, attempt }: OpenRun): string {
  return `${job}/${atMs}/${isManual}/${attempt}`
}
