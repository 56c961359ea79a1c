/**
 * Reports how runs ended, by comparing the job history of a new topology with that of the previous one.
 *
 * Each end is reported once in the cluster: by the node that ran it, or by the coordinator if that node is gone or no
 * node ran it. If the coordinator dies before it reports, the end is only in the history.
 */

import type { Log } from '../../kernel/log.ts'
import { METRICS } from '../../observability/metrics.ts'
import type { Observer } from '../../observability/observer.ts'
import type { EndedRun, JobsRecord } from '../../topology/jobs.ts'
import type { ProcessName } from '../../topology/process-name.ts'
import { isUp, type Topology } from '../../topology/topology.ts'

export class JobReports {
  readonly #log: Log
  readonly #observer: Observer
  readonly #self: ProcessName

  constructor(log: Log, observer: Observer, self: ProcessName) {
    this.#log = log
    this.#observer = observer
    this.#self = self
  }

  /** Starts the counters of a kind at 0. Prometheus sees no increase in a series that begins with the first failure. */
  registered(kind: string): void {
    for (const result of METRICS.ringcache_job_runs_total.labels['result'] ?? [])
      this.#observer.count('ringcache_job_runs_total', { kind, result }, 0)
    this.#observer.count('ringcache_job_runs_missed_total', { kind }, 0)
  }

  /**
   * Reports the runs that have ended since the previous topology.
   * @param before the jobs of the previous topology. If undefined, nothing is reported, because the history is old.
   */
  adopted(before: JobsRecord | undefined, topology: Topology, coordinator: string | undefined): void {
    if (before === undefined) return
    const isCoordinator = coordinator === this.#self.nodeId
    // Consecutive missed times are one entry with a growing count.
    const known = new Map(before.history.map((run) => [entryKey(run), run.count]))
    for (const run of topology.jobs?.history ?? []) {
      const count = run.count - (known.get(entryKey(run)) ?? 0)
      if (count <= 0 || run.isDryRun) continue
      if (run.outcome === 'missed') {
        if (isCoordinator) this.#missed(run, count)
        continue
      }
      if (run.outcome === 'done') this.#clearProblems(run)
      const isOurs = run.nodeId === this.#self.nodeId || (isCoordinator && !isNodeUp(topology, run.nodeId))
      if (isOurs) this.#ended(run)
    }
  }

  /** Clears the job's problem on any node, because this node may have reported the earlier failure. */
  #clearProblems({ job }: EndedRun): void {
    this.#observer.settle('job.failed', job)
    this.#observer.settle('job.missed', job)
  }

  #missed(run: EndedRun, times: number): void {
    const { job, kind, atMs, endedMs, count, result } = run
    this.#log.warn('job missed', { job, fromMs: atMs, toMs: endedMs, count, reason: result })
    this.#observer.count('ringcache_job_runs_missed_total', { kind }, times)
    this.#observer.raise('job.missed', {
      message: `${job} did not run when it was due: ${result}`,
      subject: job,
      details: { job, kind, fromMs: atMs, toMs: endedMs, times: count },
    })
  }

  #ended(run: EndedRun): void {
    const { job, kind, atMs, attempt, nodeId, outcome, result } = run
    this.#observer.count('ringcache_job_runs_total', { kind, result: outcome })
    if (outcome !== 'failed') return
    this.#observer.raise('job.failed', {
      message: `${job} failed on ${nodeId}: ${result}`,
      subject: job,
      details: { job, kind, atMs, attempt, ranOn: nodeId },
    })
  }
}

function isNodeUp({ nodes }: Topology, nodeId: string): boolean {
  return nodes.some((node) => node.nodeId === nodeId && isUp(node.state))
}

function entryKey({ job, atMs, isManual, outcome }: EndedRun): string {
  return `${job}/${atMs}/${isManual}/${outcome}`
}
