/** The admin call for the forced recovery of a cluster that has lost its majority (proto/admin.proto). */

export interface ForceRecoveryRequest {
  /** Only reports what a recovery would do. */
  readonly dryRun: boolean
}

/** How many partitions continue from which source. */
export interface RecoveredPartitions {
  /** They lack the writes that had not reached a survivor. */
  readonly fromMemory: number
  /** They lack the writes since the snapshot. */
  readonly fromSnapshots: number
  /** No survivor has a copy. */
  readonly empty: number
}

export interface ForceRecoveryReply extends RecoveredPartitions {
  /** The nodes that answered. They are the cluster from now on. */
  readonly survivors: readonly string[]
  /** The others, which are shut out. */
  readonly lost: readonly string[]
}

export interface RecoveryApi {
  forceRecovery(request: ForceRecoveryRequest): Promise<ForceRecoveryReply>
}
