/** Provides the control plane with the liveness verdicts that gossip has reached (gossip.ts). */

import type { MemberView } from './events.ts'
import type { Liveness, LivenessVerdict } from './liveness.ts'

export class GossipLiveness implements Liveness {
  /**
   * The latest view of each process, keyed by `nodeId/incarnation`. The map holds only processes that gossip remembers
   * or the topology lists.
   */
  readonly #members = new Map<string, MemberView>()

  /** Records a changed verdict on a process. */
  changed(member: MemberView): void {
    this.#members.set(`${member.nodeId}/${member.incarnation}`, member)
  }

  /** Forgets processes that are not alive and that the topology no longer names. */
  keep(isNamed: (nodeId: string, incarnation: string) => boolean): void {
    for (const [key, { nodeId, incarnation, verdict }] of this.#members) {
      if (verdict !== 'alive' && !isNamed(nodeId, incarnation)) this.#members.delete(key)
    }
  }

  /**
   * Returns the verdict on a process. A process that gossip does not know yet counts as alive, since gossip is only
   * beginning to monitor it.
   */
  verdict(nodeId: string, incarnation: string): LivenessVerdict {
    return this.#members.get(`${nodeId}/${incarnation}`)?.verdict ?? 'alive'
  }

  isProvenDead(nodeId: string, incarnation: string): boolean {
    return this.#members.get(`${nodeId}/${incarnation}`)?.proven ?? false
  }
}
