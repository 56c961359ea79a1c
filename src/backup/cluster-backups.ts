/**
 * Operations on backups of the whole cluster, which any node can run. If that node fails, another node can continue the
 * run, because the run's whole state is stored in the backup location.
 *
 * A *place* is a backup location: a folder (`/var/backups`) or a bucket (`s3://bucket/prefix`). An empty string selects
 * the configured location.
 */

import type { Retention } from '../snapshot/retention.ts'
import type { BackupManifest } from './backup-manifest.ts'

export interface BackupSpec {
  /**
   * The name of the backup: 1 to 64 letters, digits, dots, hyphens and underscores, beginning with a letter or digit.
   */
  readonly name: string
  readonly place: string
  /** The throughput limit for all nodes together. A value of 0 means no limit. */
  readonly bytesPerSecond: number
  /**
   * Whether to continue an earlier, unfinished backup with the same name. If that backup is already complete, it is
   * returned unchanged.
   */
  readonly resume: boolean
}

export interface BackupProgress {
  readonly partitionsDone: number
  readonly partitions: number
  readonly entries: number
  /** The total size of the entries before compression. */
  readonly rawBytes: number
  readonly storedBytes: number
  /** The estimated remaining time, or undefined while no estimate is possible. */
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
   * The state of the backup:
   * - `complete`: the manifest exists.
   * - `partial`: the manifest exists, but partitions were lost during the run. Retention rules neither count nor remove
   *   such a backup.
   * - `incomplete`: the run is still in progress, or ended early.
   * - `unusable`: the backup cannot be read, and `reason` says why.
   */
  readonly state: 'complete' | 'partial' | 'incomplete' | 'unusable'
  /** The start time of the run or, if that is unknown, the modification time of the backup's oldest object. */
  readonly startedMs: number
  /** The finish time from the manifest or, for an incomplete backup, the modification time of its newest object. */
  readonly finishedMs: number
  readonly clusterId: string
  readonly clusterName: string
  readonly entries: number
  readonly storedBytes: number
  readonly reason: string
}

export interface BackupRetention extends Retention {
  /**
   * Limits the retention rules to backups whose names begin with this prefix. By default, all backups are considered.
   */
  readonly prefix?: string
}

export interface ClusterBackups {
  /**
   * Creates a backup. The backup becomes valid when its manifest is written, which is the last step.
   * @throws CacheError INVALID_ARGUMENT if the name is taken and `resume` is not set; CONFIGURATION, PERMISSION_DENIED
   * or UNAVAILABLE if the location cannot be used; ABORTED if the signal is aborted
   */
  create(spec: BackupSpec, options?: RunOptions<BackupProgress>): Promise<BackupManifest>
  /** Lists at most 1000 backups, newest first. */
  list(place: string, options?: RunOptions<never>): Promise<readonly BackupListing[]>
  /**
   * Removes a complete or incomplete backup, starting with its manifest.
   * @throws CacheError INVALID_ARGUMENT if the backup does not exist
   */
  delete(place: string, name: string, options?: RunOptions<never>): Promise<void>
  /**
   * Removes this cluster's backups that no retention rule keeps. The newest complete backup is always kept.
   * @returns the names of the removed backups
   */
  prune(place: string, retention: BackupRetention, options?: RunOptions<never>): Promise<readonly string[]>
}
