/**
 * Two idle nodes take turns in sending heartbeats, which halves their messages (docs/internals/replication.md, "Idle
 * nodes"). A heartbeat and its ACK let both hear each other, so one of the two per interval is enough.
 *
 * Invariants:
 * - A node leaves out a heartbeat only if it sent one an interval ago, so its lease does not end.
 * - It leaves one out only if the peer's arrives at the same moment. So silence begins as it does otherwise (R59).
 *
 * Nodes whose heartbeats do not coincide send all of them.
 */

export const HEARTBEAT_MS = 250
/** With a heartbeat and a stall of 0.8 s, this is still shorter than the silence after which a node is replaced. */
const COINCIDE_MS = 25

/**
 * Whether the peer's heartbeat stands in for the one that is due now.
 * @param sentAgoMs age of the last frame of the log to the peer, which it has acknowledged
 * @param receivedAgoMs age of the last one from the peer
 * @param yields true at one of the two nodes: the one that leaves out a heartbeat first
 */
export function isPeersHeartbeat(sentAgoMs: number, receivedAgoMs: number, yields: boolean): boolean {
  if (!isAbout(sentAgoMs, 1)) return false
  // It has just arrived, or the peer has left out the last one, or the peer waits for this node to begin.
  return isAbout(receivedAgoMs, 0) || isAbout(receivedAgoMs, 2) || (yields && isAbout(receivedAgoMs, 1))
}

function isAbout(ms: number, heartbeats: number): boolean {
  return Math.abs(ms - heartbeats * HEARTBEAT_MS) <= COINCIDE_MS
}
