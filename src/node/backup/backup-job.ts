/**
 * Makes the scheduled backup, then removes the backups that the retention rules do not keep.
 *
 * The backup is named after its scheduled time, so a node that takes over the job can find and continue an unfinished
 * backup. Manual backups have other names and are never removed.
 */

import type { ClusterBackups } from '../../backup/cluster-backups.ts'
import type { JobContext, JobKind, JobSpec } from '../../jobs/job-kind.ts'
import { CacheError } from '../../kernel/errors.ts'
import { type Audit, NO_AUDIT } from '../../security/audit.ts'

const JOB_KIND = 'backup'

/** An empty place selects the backup location of cluster.yaml. */
const CONFIGURED_PLACE = ''

export function backupJob(
  backups: Pick<ClusterBackups, 'create' | 'prune'>,
  bytesPerSecond: number,
  audit: Audit = NO_AUDIT,
): JobKind {
  return {
    kind: JOB_KIND,
    async run(context: JobContext): Promise<string> {
      const { run, spec, isDryRun, signal } = context
      const name = backupNameOf(run.job, run.atMs)
      if (isDryRun) return `would make the backup ${name}${retentionText(spec)}`
      let entries = 0
      context.check()
      audit.record({ action: 'backup.created', outcome: 'done', details: { backup: name, job: run.job } })
      await backups.create(
        { name, place: CONFIGURED_PLACE, bytesPerSecond, resume: true },
        {
          signal,
          onProgress: (progress) => {
            entries = progress.entries
            const { partitionsDone: done, partitions: total } = progress
            context.report({ done, total, text: `${entries} entries` })
          },
        },
      )
      const { keep, retentionMs } = retentionRulesOf(spec)
      const summary = `${name}: ${entries} entries`
      if (keep === undefined && retentionMs === undefined) return summary
      context.check()
      const rules = {
        prefix: `${run.job}-`,
        ...(keep === undefined ? {} : { keep }),
        ...(retentionMs === undefined ? {} : { keepForMs: retentionMs }),
      }
      const removedNames = await backups.prune(CONFIGURED_PLACE, rules, { signal })
      return removedNames.length === 0 ? summary : `${summary}; removed ${removedNames.join(', ')}`
    },
  }
}

/** Builds a name that is valid in an object store, and that sorts by time. */
function backupNameOf(job: string, atMs: number): string {
  return `${job}-${new Date(atMs).toISOString().replaceAll(/[:-]|\.\d+/g, '')}`
}

function retentionRulesOf({ keep, retentionMs }: JobSpec): { keep?: number; retentionMs?: number } {
  for (const rule of [keep, retentionMs]) {
    if (rule !== undefined && !(typeof rule === 'number' && rule > 0))
      throw new CacheError('CONFIGURATION', 'keep and retention of a backup must be numbers above 0')
  }
  return {
    ...(typeof keep === 'number' ? { keep } : {}),
    ...(typeof retentionMs === 'number' ? { retentionMs } : {}),
  }
}

function retentionText(spec: JobSpec): string {
  const { keep, retentionMs } = retentionRulesOf(spec)
  const rules = [
    ...(keep === undefined ? [] : [`the newest ${keep}`]),
    ...(retentionMs === undefined ? [] : [`those younger than ${Math.round(retentionMs / 3_600_000)} h`]),
  ]
  return rules.length === 0 ? ' and keep all' : ` and keep ${rules.join(' and ')}`
}
