/** What a node reports about itself. */

import type { SnapshotStatus } from './snapshots/node-snapshots.ts'

export interface PeerStatus {
  readonly nodeId: string
  readonly address: string
  readonly linked: boolean
  /** The peer acknowledges this node's log. */
  readonly following: boolean
  /** Why the peer is not linked, if known. */
  readonly reason: string | undefined
}

export interface NodeStatus {
  readonly nodeId: string
  readonly incarnation: string
  /** `starting`: no topology yet. `no-role`: the cluster runs without this process. */
  readonly state: 'starting' | 'serving' | 'no-role' | 'stopped'
  readonly clusterId: string | undefined
  readonly epoch: number
  readonly peers: readonly PeerStatus[]
  readonly primaries: number
  /** The number of partitions of which this node is a follower. */
  readonly backups: number
  readonly entries: number
  readonly laggingReplicas: number
  /** Undefined if snapshots are disabled. */
  readonly snapshots: SnapshotStatus | undefined
  readonly sessions: number
  readonly memoryBytes: number
  readonly memoryLimitBytes: number
}
