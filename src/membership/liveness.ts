/**
 * The liveness verdicts that the control plane uses. A verdict applies to one process, and a restarted node counts as a
 * different process.
 */

export type LivenessVerdict = 'alive' | 'suspect' | 'dead' | 'left'

export interface Liveness {
  verdict(nodeId: string, incarnation: string): LivenessVerdict
  /** Whether the process has certainly ended, so that nothing need wait for it. */
  isProvenDead(nodeId: string, incarnation: string): boolean
}
