/**
 * The binary layouts of jobs, their runs and their changes. The topology record of a cluster without jobs omits this
 * part.
 */

import {
  checked,
  choice,
  type Fields,
  flag,
  type Layout,
  list,
  struct,
  text,
  type Variants,
  varint,
} from '../wire/layouts.ts'
import type { TopologyChange } from './changes.ts'
import {
  ATTEMPTS_MAX,
  type EndedRun,
  HISTORY_MAX,
  JOB_NAME_MAX,
  JOBS_MAX,
  type JobDefinition,
  type JobRecord,
  type JobsRecord,
  type OpenRun,
  RESULT_LENGTH_MAX,
  RUNS_MAX,
  type RunName,
  SPEC_LENGTH_MAX,
} from './jobs.ts'
import { check, distinct, PROCESS } from './record-codec.ts'

export type JobChange = Extract<TopologyChange, { kind: `Job${string}` }>

/**
 * The ways in which a run can end. The topology record stores the index in this list, so an index must never be reused.
 * The outcome `missed` is not listed, because a missed run never started. ENDED_RUN adds that outcome for the job
 * history.
 */
const ENDS = ['done', 'failed', 'cancelled'] as const

const NAME = characters(JOB_NAME_MAX)
const SPEC = characters(SPEC_LENGTH_MAX)
const RESULT = characters(RESULT_LENGTH_MAX)
const ATTEMPT = checked(
  varint,
  (n) => n >= 1 && n <= ATTEMPTS_MAX,
  (n) => `attempt ${n} of a run`,
)

const DEFINITION: Fields<JobDefinition> = {
  name: NAME,
  kind: NAME,
  schedule: characters(JOB_NAME_MAX * 4),
  timeZone: NAME,
  timeLimitMs: varint,
  startWithinMs: varint,
  spec: SPEC,
}
const JOB = struct<JobRecord>({
  ...DEFINITION,
  accountedMs: varint,
  busyUntilMs: varint,
  doneCount: varint,
  failedCount: varint,
  missedCount: varint,
})

const RUN_NAME: Fields<RunName> = { job: NAME, atMs: varint, isManual: flag }
const RUN = struct<RunName>(RUN_NAME)
const OPEN_RUN = struct<OpenRun>({
  ...RUN_NAME,
  kind: NAME,
  spec: SPEC,
  timeLimitMs: varint,
  isDryRun: flag,
  owner: PROCESS,
  attempt: ATTEMPT,
  startedMs: varint,
  isCancelled: flag,
})
const ENDED_RUN = struct<EndedRun>({
  ...RUN_NAME,
  kind: NAME,
  isDryRun: flag,
  outcome: choice([...ENDS, 'missed'], 'outcome of a run'),
  nodeId: text(256),
  attempt: varint,
  startedMs: varint,
  endedMs: varint,
  count: varint,
  result: RESULT,
})

/** A manual run is encoded with the layout OPEN_RUN, as a first attempt that is not cancelled. */
const MANUAL_RUN: Layout<Omit<OpenRun, 'attempt' | 'isCancelled' | 'isManual'>> = {
  write: (w, run) => OPEN_RUN.write(w, { ...run, isManual: true, attempt: 1, isCancelled: false }),
  read(r) {
    const { isManual, attempt, isCancelled, ...run } = OPEN_RUN.read(r)
    check(isManual && attempt === 1 && !isCancelled, 'a started run is not a new manual run')
    return run
  },
}

export const JOBS: Layout<JobsRecord> = struct({
  jobs: distinct(list(JOB, 'jobs', JOBS_MAX), 'name', 'two jobs have the same name'),
  runs: distinct(list(OPEN_RUN, 'runs', RUNS_MAX), 'job', 'a job has two open runs'),
  history: list(ENDED_RUN, 'runs that ended', HISTORY_MAX),
})

export const JOB_CHANGES: Variants<JobChange, 'kind'> = {
  JobDefined: [21, { job: struct(DEFINITION), sinceMs: varint }],
  JobAltered: [22, { job: struct(DEFINITION), sinceMs: varint }],
  JobDropped: [23, { name: NAME }],
  JobClaimed: [24, { job: NAME, after: varint, atMs: varint, owner: PROCESS, startedMs: varint }],
  JobStarted: [25, { run: MANUAL_RUN }],
  JobTaken: [26, { run: RUN, attempt: ATTEMPT, owner: PROCESS, startedMs: varint }],
  JobCancelled: [27, { run: RUN }],
  JobEnded: [
    28,
    { run: RUN, attempt: ATTEMPT, outcome: choice(ENDS, 'end of a run'), result: RESULT, endedMs: varint },
  ],
  JobMissed: [29, { job: NAME, after: varint, fromMs: varint, toMs: varint, count: varint, reason: RESULT }],
}

/** Returns the layout of a string with at most `max` characters, each of which takes up to four bytes in UTF-8. */
function characters(max: number): Layout<string> {
  return checked(
    text(4 * max),
    ({ length }) => length <= max,
    () => `a string of a job has over ${max} characters`,
  )
}
