/**
 * The liveness verdicts that the control plane uses. A verdict applies to one process, and a restarted node counts as a
 * different process.
 */

export type LivenessVerdict = 'alive' | 'suspect' | 'dead' | 'left'

export interface Liveness {
  verdict(nodeId: string, incarnation: string): LivenessVerdict
  /** Returns whether the process has certainly ended, in which case other nodes need not wait for it. */
  isProvenDead(nodeId: string, incarnation: string): boolean
}
