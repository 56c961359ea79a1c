/** The jobs defined by a configuration: maintenance tasks and backups. */

import { parseSchedule, SCHEDULE_ALLOWED } from '../jobs/schedule.ts'
import { JOBS_MAX, type JobDefinition } from '../topology/jobs.ts'
import { conflict, type OptionPath, type Problem } from './problems.ts'
import type { ClusterFile, MaintenanceTask } from './schema.ts'

/** The options that each task type accepts, in addition to the common ones. */
const OPTIONS: Readonly<Record<MaintenanceTask['type'], readonly (keyof MaintenanceTask)[]>> = {
  cleanup: ['olderThan', 'regions'],
  compact: ['threshold'],
  rebalance: ['threshold'],
}
/** Both the name and the kind of the backup job. */
const BACKUP = 'backup'
const OWN_OPTIONS = ['olderThan', 'regions', 'threshold'] as const
const THRESHOLDS = { compact: 0.3, rebalance: 0.2 } as const

export function jobsOf({ maintenance, backup }: ClusterFile): JobDefinition[] {
  return [...backupJobs(backup), ...maintenanceJobs(maintenance)]
}

/** Returns the backup job, if backup storage is configured. Without a schedule, the job runs only on request. */
function backupJobs(backup: ClusterFile['backup']): JobDefinition[] {
  if (backup?.storage === undefined) return []
  const { schedule = '', timeZone, timeLimit, startWithin, keep, retention } = backup
  const spec = {
    ...(keep === undefined ? {} : { keep }),
    ...(retention === undefined ? {} : { retentionMs: retention }),
  }
  const timing = { schedule, timeZone, timeLimitMs: timeLimit, startWithinMs: startWithin }
  return [{ name: BACKUP, kind: BACKUP, ...timing, spec: JSON.stringify(spec) }]
}

function maintenanceJobs(maintenance: ClusterFile['maintenance']): JobDefinition[] {
  if (maintenance === undefined) return []
  const { timeZone, timeLimit, startWithin, tasks } = maintenance
  return tasks.map((task) => ({
    name: nameOf(task),
    kind: task.type,
    schedule: task.schedule ?? maintenance.schedule ?? '',
    timeZone,
    timeLimitMs: timeLimit,
    startWithinMs: startWithin,
    spec: JSON.stringify(specOf(task)),
  }))
}

export function jobContradictions(file: ClusterFile): Problem[] {
  return [...backupContradictions(file), ...maintenanceContradictions(file)]
}

function backupContradictions({ backup }: ClusterFile): Problem[] {
  if (backup === undefined) return []
  const path = ['backup', 'schedule']
  if (backup.schedule !== undefined && backup.storage === undefined)
    return [{ path, message: ' is set, but backup.storage is missing: configure where backups are stored' }]
  return scheduleProblems(path, backup.schedule, backup.timeZone)
}

function maintenanceContradictions(file: ClusterFile): Problem[] {
  const { maintenance } = file
  if (maintenance === undefined) return []
  const { tasks, schedule, timeZone } = maintenance
  const at = ['maintenance']
  const problems = scheduleProblems([...at, 'schedule'], schedule, timeZone)
  if (tasks.length > JOBS_MAX - 1)
    problems.push({
      path: [...at, 'tasks'],
      message: ` has ${tasks.length} entries; at most ${JOBS_MAX - 1} are allowed`,
    })
  for (const [i, task] of tasks.entries()) {
    const path = [...at, 'tasks', i]
    problems.push(...scheduleProblems([...path, 'schedule'], task.schedule, timeZone))
    for (const option of OWN_OPTIONS) {
      if (task[option] === undefined || OPTIONS[task.type].includes(option)) continue
      const message = ` is set, but a ${task.type} task has no such option; remove it`
      problems.push({ path: [...path, option], message })
    }
    if (task.type === 'cleanup' && task.olderThan === undefined)
      problems.push({ path, message: ` is a cleanup task, which needs olderThan, such as 7d` })
    if (task.type === 'compact' && (task.threshold ?? 0) >= 1)
      problems.push(
        conflict([...path, 'threshold'], task.threshold, 'a compact task needs a threshold below 1'),
      )
    const regions = task.regions ?? []
    const unknown = regions.find((name) => name !== 'default' && file.regions[name] === undefined)
    if (unknown !== undefined)
      problems.push(conflict([...path, 'regions'], unknown, 'no such region is defined under `regions`'))
    const same = tasks.findIndex((other) => nameOf(other) === nameOf(task))
    if (same < i || nameOf(task) === BACKUP)
      problems.push({
        ...conflict(
          [...path, 'name'],
          nameOf(task),
          'another job already has this name; set a unique `name`',
        ),
        related: [...path, 'type'],
      })
  }
  return problems
}

/** @param schedule the cron expression from the file, or undefined if the file has no schedule */
function scheduleProblems(path: OptionPath, schedule: string | undefined, timeZone: string): Problem[] {
  if (schedule === undefined) return []
  try {
    parseSchedule(schedule, timeZone)
    return []
  } catch (error) {
    const message = `: ${error instanceof Error ? error.message : String(error)}`
    return [{ path, message, concealed: `; allowed: ${SCHEDULE_ALLOWED}` }]
  }
}

function nameOf({ name, type }: MaintenanceTask): string {
  return name ?? type
}

function specOf({ type, olderThan, regions, threshold }: MaintenanceTask): object {
  if (type === 'cleanup') return { olderThanMs: olderThan, regions: regions ?? [] }
  return { threshold: threshold ?? THRESHOLDS[type] }
}
