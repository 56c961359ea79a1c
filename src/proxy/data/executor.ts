/**
 * Executes a batch of jobs on the keys of one partition, in order and with few round trips.
 *
 * A job is a direct call of the cache client, an increment, or a transaction. Consecutive jobs of the same kind are
 * combined: direct calls are sent together, and transactions share one read and one commit. An increment shares one
 * write with the adjacent increments and direct calls on its key (counter-update.ts). The throughput of a hot key
 * therefore grows with its load, although only one transaction on the key runs at a time.
 */

import type { Cache } from '../../client/cache.ts'
import { quoteKey } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { backoffMs } from '../../kernel/timing/backoff.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { PIPELINE_MAX } from '../limits.ts'
import { toReplyError } from '../resp/errors.ts'
import { type Reply, ReplyError } from '../resp/reply.ts'
import { isPlain, isRefusal, updateCounter } from './counter-update.ts'
import type { AnyStep } from './draft.ts'
import { SharedReads } from './shared-reads.ts'
import { TooLargeToCommit, Transaction, type TransactionPorts, type Watched } from './transaction.ts'
import { typeOf, type Value } from './values.ts'

/** Steps on keys of one partition that take effect together. */
export interface Job {
  readonly steps: readonly AnyStep[]
  readonly watched: Watched | undefined
  /**
   * A non-atomic way to run the job, for keys that cannot be changed in one commit. It is set only for a job that has a
   * single step and need not be atomic.
   */
  readonly stepwise?: AnyStep['stepwise']
  /** Whether the job's keys span several partitions. Such a job runs through `stepwise`, in a batch of its own. */
  readonly isAcross?: boolean
  /** The monotonic time after which the job is neither started nor retried. */
  readonly deadlineMs: number
  resolve(replies: Reply[]): void
  reject(error: unknown): void
}

export interface ExecutorPorts extends TransactionPorts {
  readonly scheduler: Scheduler
  conflicted(): void
}

type Kind = 'direct' | 'increment' | 'transaction'

interface Run {
  readonly kind: Kind
  readonly jobs: Job[]
}

const CONFLICT_BACKOFF = { firstMs: 1, maxMs: 8 }
/**
 * A batch is split into groups of consecutive jobs of the same kind, which are executed one after the other. If there
 * are more groups than this, the whole batch runs as one transaction instead, to save round trips.
 */
const RUNS_MAX = 3

export class Executor {
  readonly #cache: Cache<Value>
  readonly #ports: ExecutorPorts
  readonly #reads: SharedReads

  constructor(cache: Cache<Value>, ports: ExecutorPorts) {
    this.#cache = cache
    this.#ports = ports
    this.#reads = new SharedReads((key) => cache.get(key))
  }

  /**
   * Executes the step as a single call of the cache client, ahead of all later jobs on its key. Returns undefined if
   * the step cannot be expressed as a single call.
   */
  call({ keys, answer, direct }: AnyStep): Promise<Reply> | undefined {
    if (answer !== undefined) return this.#reads.get(keys[0] ?? '').then(answer)
    this.#reads.flush(keys)
    return direct?.(this.#cache)
  }

  /** Executes the jobs, and resolves once later calls on their keys can no longer overtake them. Never rejects. */
  async execute(jobs: readonly Job[]): Promise<void> {
    if (jobs[0]?.isAcross) return this.#runStepwise(jobs[0])
    const runs = runsOf(jobs)
    if (runs.length <= RUNS_MAX) return this.#executeRuns(runs)
    const [leading, others] = splitOffLeadingCalls(jobs)
    await this.#executeRuns([{ kind: 'direct', jobs: leading }])
    if (!(await this.#transact(this.#dropExpiredJobs(others)))) await this.#executeRuns(runsOf(others))
  }

  async #executeRuns(runs: readonly Run[]): Promise<void> {
    const { scheduler, random } = this.#ports
    for (const run of runs) {
      const unchecked = run.kind === 'direct' ? run.jobs.filter(({ steps }) => steps[0]?.needsTypeCheck) : []
      if (run.kind === 'direct' && (unchecked.length === 0 || (await this.#haveNoHash(unchecked))))
        for (const job of this.#dropExpiredJobs(run.jobs))
          for (const step of job.steps) this.call(step)?.then((reply) => job.resolve([reply]), job.reject)
      else
        for (let retries = 0; !(await this.#attempt(run)); retries++)
          await sleep(scheduler, backoffMs(CONFLICT_BACKOFF, retries, random))
    }
  }

  /**
   * Returns whether none of the jobs' keys holds a hash, reading each key once. Returns false if a read fails, so that
   * the fallback transaction reports the error.
   */
  #haveNoHash(jobs: readonly Job[]): Promise<boolean> {
    const reads = Array.from(new Set(jobs.map(keyOf)), (key) => this.#cache.get(key ?? ''))
    return Promise.all(reads).then(
      (values) => values.every((value) => typeOf(value) !== 'hash'),
      () => false,
    )
  }

  /**
   * Makes one attempt to execute a group of jobs. Returns false if the attempt conflicted with another writer.
   *
   * Every attempt, including a retry, first tries to apply increments without a transaction. That works only on a
   * counter, but the other writer may have just turned the value into a counter.
   */
  async #attempt(run: Run): Promise<boolean> {
    const jobs = this.#dropExpiredJobs(run.jobs)
    if (run.kind !== 'increment') return this.#transact(jobs)
    this.#flushReads(jobs)
    try {
      const steps = stepsOf(jobs).filter(isPlain)
      const replies = await updateCounter(this.#cache, steps, this.#ports.clock.wallMs())
      if (replies === undefined) return this.#transact(jobs)
      for (const [i, job] of jobs.entries()) job.resolve([replies[i] ?? null])
    } catch (error) {
      for (const job of jobs) job.reject(error)
    }
    return true
  }

  /**
   * Runs the jobs as one transaction, and resolves or rejects each job. If the transaction conflicts with another
   * writer, returns false and leaves the jobs pending.
   */
  async #transact(jobs: readonly Job[]): Promise<boolean> {
    const [first] = jobs
    if (first === undefined) return true
    this.#flushReads(jobs)
    try {
      const steps = stepsOf(jobs)
      const replies = await new Transaction(this.#cache, this.#ports).run(steps, first.watched)
      if (replies === undefined) {
        this.#ports.conflicted()
        return false
      }
      for (const job of jobs) job.resolve(replies.splice(0, job.steps.length))
    } catch (error) {
      if (jobs.length > 1 && mayConcernOneJob(error)) for (const job of jobs) await this.execute([job])
      else if (error instanceof TooLargeToCommit && isDivisible(first)) await this.#keyByKey(first)
      else if (error instanceof TooLargeToCommit && first.stepwise) await this.#runStepwise(first)
      else for (const job of jobs) job.reject(error)
    }
    return true
  }

  async #runStepwise(job: Job): Promise<void> {
    this.#flushReads([job])
    if (this.#dropExpiredJobs([job]).length > 0)
      await job.stepwise?.(this.#cache).then((reply) => job.resolve([reply]), job.reject)
  }

  /**
   * Executes a job that is too large for one commit, with a separate commit for each key. Giving up atomicity is better
   * than refusing the job, because frameworks send MULTI and MSET of any size just to save round trips.
   */
  async #keyByKey(job: Job): Promise<void> {
    const replies = new Map<AnyStep, Reply>()
    const groups = [...Map.groupBy(job.steps, (step) => step.keys[0]).values()]
    const run = async (steps: AnyStep[]): Promise<void> => {
      const results = await new Promise<Reply[]>((resolve, reject) => {
        void this.execute([{ ...job, steps, resolve, reject }])
      }).catch((error: unknown) => steps.map(() => toReplyError(error)))
      for (const [i, step] of steps.entries()) replies.set(step, results[i] ?? null)
    }
    while (groups.length > 0) await Promise.all(groups.splice(0, PIPELINE_MAX).map(run))
    job.resolve(job.steps.map((step) => replies.get(step) ?? null))
  }

  #flushReads(jobs: readonly Job[]): void {
    for (const { steps } of jobs) for (const { keys } of steps) this.#reads.flush(keys)
  }

  /** Rejects the jobs whose time is up, and returns the others. */
  #dropExpiredJobs(jobs: readonly Job[]): Job[] {
    const nowMs = this.#ports.clock.monotonicMs()
    return jobs.filter((job) => {
      if (nowMs < job.deadlineMs) return true
      const key = quoteKey(keyOf(job) ?? '')
      const text = `TRYAGAIN the command did not run in time, because other commands on the key ${key} came first: change it less often, or through one proxy`
      job.reject(new ReplyError(text))
      return false
    })
  }
}

function runsOf(jobs: readonly Job[]): Run[] {
  const runs: Run[] = []
  const kinds = jobs.map(kindOf)
  // Combine an increment with the reads and SETs that precede it. A separate read would cost a round trip. A separate
  // SET would store the number as text, which the increment would then have to read back.
  for (let i = kinds.lastIndexOf('increment') - 1; i >= 0; i--) {
    const access = kinds[i] === 'direct' ? jobs[i]?.steps[0]?.access : undefined
    const isAdjacent = kinds[i + 1] === 'increment' && keyOf(jobs[i]) === keyOf(jobs[i + 1])
    if (access === 'replace' || (access === 'read' && isAdjacent)) kinds[i] = 'increment'
  }
  for (const [i, job] of jobs.entries()) {
    const kind = kinds[i] ?? 'transaction'
    const last = runs.at(-1)
    const joins =
      last?.kind === 'increment'
        ? kind !== 'transaction' && keyOf(job) === keyOf(last.jobs[0])
        : last?.kind === kind
    if (joins) last?.jobs.push(job)
    else runs.push({ kind, jobs: [job] })
  }
  return runs
}

/**
 * Splits off the jobs that should run before the batch's transaction. Such a job needs only one client call, depends on
 * its key's current state, and does not follow a job of the transaction on that key.
 *
 * Inside the transaction, these jobs would force it to read their keys. A transaction that only writes, such as MSET,
 * has the advantage that it cannot conflict with other proxies.
 */
function splitOffLeadingCalls(jobs: readonly Job[]): [leading: Job[], others: Job[]] {
  const leading: Job[] = []
  const others: Job[] = []
  const keysOfOthers = new Set<string | undefined>()
  for (const job of jobs) {
    if (kindOf(job) === 'direct' && job.steps[0]?.access !== 'replace' && !keysOfOthers.has(keyOf(job)))
      leading.push(job)
    else {
      others.push(job)
      for (const step of job.steps) for (const key of step.keys) keysOfOthers.add(key)
    }
  }
  return [leading, others]
}

/** Returns the steps of all jobs. The common case of a single job avoids `flatMap`, which is slow. */
function stepsOf(jobs: readonly Job[]): readonly AnyStep[] {
  return jobs.length > 1 ? jobs.flatMap((job) => job.steps) : (jobs[0]?.steps ?? [])
}

function keyOf(job: Job | undefined): string | undefined {
  return job?.steps[0]?.keys[0]
}

function kindOf({ steps, watched }: Job): Kind {
  if (steps.length !== 1 || watched !== undefined) return 'transaction'
  if (steps[0]?.direct !== undefined) return 'direct'
  return steps[0]?.by === undefined ? 'transaction' : 'increment'
}

/**
 * Returns whether the jobs of a failed commit should be retried one by one. This is the case if the commit changed
 * nothing, and a single job may have caused the failure.
 */
function mayConcernOneJob(error: unknown): boolean {
  return error instanceof TooLargeToCommit || isRefusal(error)
}

function isDivisible({ steps, watched }: Job): boolean {
  return watched === undefined && steps.every(({ keys }) => keys.length === 1)
}
