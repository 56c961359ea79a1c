/**
 * Two idle nodes alternate in sending heartbeats, which halves their messages (docs/internals/replication.md, "Idle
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
 * Heartbeats within this time count as simultaneous. This tolerance, one interval and a stall of 0.8 s together are
 * still shorter than the silence after which a node is replaced.
 */
const COINCIDE_MS = 25

/**
 * Whether this node may skip the heartbeat that is due now, because the peer sends one.
 * @param sentAgoMs age of the last frame of the log to the peer, which it has acknowledged
 * @param receivedAgoMs age of the last log frame from the peer
 * @param yields breaks the tie while both nodes still send: it is true at the node that skips first
 */
export function isPeersHeartbeat(sentAgoMs: number, receivedAgoMs: number, yields: boolean): boolean {
  if (!isAbout(sentAgoMs, 1)) return false
  // There are three cases: the peer's heartbeat has just arrived; the peer skipped its previous heartbeat, so it sends
  // now; or both nodes sent the previous heartbeat, and this node skips first.
  return isAbout(receivedAgoMs, 0) || isAbout(receivedAgoMs, 2) || (yields && isAbout(receivedAgoMs, 1))
}

function isAbout(ms: number, heartbeats: number): boolean {
  return Math.abs(ms - heartbeats * HEARTBEAT_MS) <= COINCIDE_MS
}
