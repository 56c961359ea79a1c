/**
 * Reports the results of job runs, by comparing the job history of each topology with that of the previous topology.
 *
 * Each result is reported once in the cluster, normally by the node that executed the run. The coordinator reports
 * missed runs, and runs whose node is gone. If the coordinator dies first, the result appears only in the history.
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

  /** Sets the counters of a job kind to 0. Otherwise Prometheus would not see the first failure as an increase. */
  initCounters(kind: string): void {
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
    // The history merges consecutive missed runs into one entry with a growing count.
    const previousCounts = new Map(before.history.map((run) => [entryKey(run), run.count]))
    for (const run of topology.jobs?.history ?? []) {
      const count = run.count - (previousCounts.get(entryKey(run)) ?? 0)
      if (count <= 0 || run.isDryRun) continue
      if (run.outcome === 'missed') {
        if (isCoordinator) this.#reportMissed(run, count)
        continue
      }
      if (run.outcome === 'done') this.#clearProblems(run)
      const isReporter =
        run.nodeId === this.#self.nodeId || (isCoordinator && !isNodeUp(topology, run.nodeId))
      if (isReporter) this.#reportEnd(run)
    }
  }

  /** Marks the job's failure events as resolved. Every node does this, because any node may have raised them. */
  #clearProblems({ job }: EndedRun): void {
    this.#observer.settle('job.failed', job)
    this.#observer.settle('job.missed', job)
  }

  #reportMissed(run: EndedRun, newMisses: number): void {
    const { job, kind, atMs, endedMs, count, result } = run
    this.#log.warn('job missed', { job, fromMs: atMs, toMs: endedMs, count, reason: result })
    this.#observer.count('ringcache_job_runs_missed_total', { kind }, newMisses)
    this.#observer.raise('job.missed', {
      message: `${job} did not run when it was due: ${result}`,
      subject: job,
      details: { job, kind, fromMs: atMs, toMs: endedMs, times: count },
    })
  }

  #reportEnd(run: EndedRun): void {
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
