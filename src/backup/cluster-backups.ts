/**
 * Operations on backups of the whole cluster, which any node can run. If that node fails, another one can continue the
 * run, because its whole state is in the backup's location.
 *
 * A *place* is the location of backups: a folder (`/var/backups`) or a bucket (`s3://bucket/prefix`). '' means the
 * configured one.
 */

import type { Retention } from '../snapshot/retention.ts'
import type { BackupManifest } from './backup-manifest.ts'

export interface BackupSpec {
  /** 1 to 64 letters, digits, dots, hyphens and underscores, the first a letter or digit. */
  readonly name: string
  readonly place: string
  /** Limit for all nodes together; 0: no limit. */
  readonly bytesPerSecond: number
  /** Continues an earlier run of this name. A complete backup is returned unchanged. */
  readonly resume: boolean
}

export interface BackupProgress {
  readonly partitionsDone: number
  readonly partitions: number
  readonly entries: number
  /** Bytes of entries before packing. */
  readonly rawBytes: number
  readonly storedBytes: number
  /** Undefined while it cannot be estimated. */
  readonly etaMs: number | undefined
}

export interface RunOptions<Progress> {
  /** Ends the run with ABORTED. Stored data stays, so that a later run can continue. */
  readonly signal?: AbortSignal
  /** Called at most a few times per second. */
  readonly onProgress?: (progress: Progress) => void
}

export interface BackupListing {
  readonly name: string
  /**
   * `complete`: its manifest exists. `partial`: so it does, but partitions were lost during the run; retention neither counts
   * nor removes it. `incomplete`: a run is in progress, or ended early. `unusable`: see `reason`.
   */
  readonly state: 'complete' | 'partial' | 'incomplete' | 'unusable'
  /** Beginning of the run or, if that is unknown, the time of its oldest object. */
  readonly startedMs: number
  /** Time of the manifest; for an incomplete backup, of its newest object. */
  readonly finishedMs: number
  readonly clusterId: string
  readonly clusterName: string
  readonly entries: number
  readonly storedBytes: number
  readonly reason: string
}

export interface BackupRetention extends Retention {
  /** Only backups whose names begin with it are considered. Default: all. */
  readonly prefix?: string
}

export interface ClusterBackups {
  /**
   * Creates a backup. It is valid once its manifest exists, which is written last.
   * @throws CacheError INVALID_ARGUMENT if there is one of this name (without `resume`), CONFIGURATION,
   * PERMISSION_DENIED, UNAVAILABLE if the location cannot be used, ABORTED
   */
  create(spec: BackupSpec, options?: RunOptions<BackupProgress>): Promise<BackupManifest>
  /** Newest first, at most 1000. */
  list(place: string, options?: RunOptions<never>): Promise<readonly BackupListing[]>
  /**
   * Removes a backup, complete or not, with the manifest first. @throws CacheError INVALID_ARGUMENT if there is none
   */
  delete(place: string, name: string, options?: RunOptions<never>): Promise<void>
  /** Removes backups of this cluster that no rule keeps; the newest complete one always stays. @returns the names removed */
  prune(place: string, retention: BackupRetention, options?: RunOptions<never>): Promise<readonly string[]>
}
