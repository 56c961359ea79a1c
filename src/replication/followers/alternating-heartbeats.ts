/**
 * Two idle nodes alternate in sending heartbeats, which halves their messages (docs/internals/replication/log.md, "Idle
 * nodes"). A heartbeat and its ACK show each node that the other is alive, so one exchange per interval is enough.
 *
 * Invariants:
 * - A node leaves out a heartbeat only if it sent one an interval ago, so its lease does not end.
 * - It leaves one out only if the peer's heartbeat is due at the same moment. So failure detection is unchanged (R59).
 *
 * Nodes whose heartbeats do not coincide send all of them.
 */

export const HEARTBEAT_MS = 250
/**
 * Heartbeats within this time count as simultaneous. The tolerance is small enough that a node can stall for 0.8 s
 * after a full interval without being replaced as unresponsive.
 */
const TOLERANCE_MS = 25

/**
 * Whether this node may skip the heartbeat that is due now, because the peer sends one.
 * @param sentAgoMs age of the last log frame to the peer. The peer must have acknowledged that frame.
 * @param receivedAgoMs age of the last log frame from the peer
 * @param skipsFirst breaks the tie while both nodes still send: it is true at exactly one of them
 */
export function maySkipHeartbeat(sentAgoMs: number, receivedAgoMs: number, skipsFirst: boolean): boolean {
  if (!isAboutIntervals(sentAgoMs, 1)) return false
  // There are three cases: the peer's heartbeat has just arrived; the peer skipped its previous heartbeat, so it sends
  // now; or both nodes sent the previous heartbeat, and this node skips first.
  return (
    isAboutIntervals(receivedAgoMs, 0) ||
    isAboutIntervals(receivedAgoMs, 2) ||
    (skipsFirst && isAboutIntervals(receivedAgoMs, 1))
  )
}

function isAboutIntervals(ms: number, intervals: number): boolean {
  return Math.abs(ms - intervals * HEARTBEAT_MS) <= TOLERANCE_MS
}
