/**
 * Identifies one process of a node. The node id alone is ambiguous, because it could refer to an earlier process that
 * has died.
 */

import type { Incarnation, NodeId } from '../kernel/ids.ts'

export interface ProcessName {
  readonly nodeId: NodeId
  readonly incarnation: Incarnation
}
