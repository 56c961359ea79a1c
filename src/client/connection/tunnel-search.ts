/**
 * Looks for a tunnel to one node through an *entrance*: a given address, such as that of a load balancer, which is the
 * client's only way into the cluster.
 *
 * Each connection to an entrance may lead to another node, or to one that has just stopped and gives no answer. What
 * the node on an open stream says thus proves nothing about the next connection. So the search opens new tunnels, one
 * after the other and without ending the earlier ones, and takes the first in which the node answers. A relay dials a
 * node only if that node has time, so the search costs a slow node nothing.
 */

import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import { encodeRelay, type Target } from '../../wire/tunnel.ts'
import type { ConnectionPorts } from './connection-ports.ts'
import { type Probe, type ProvenStream, startProbe } from './probe.ts'
import type { Entrance } from './route-context.ts'

/** This many probes follow each other quickly. If one in three connections is lost, all are lost once in 59,000 times. */
const QUICK_PROBES = 10
const SLOW_PAUSE: Backoff = { firstMs: 500, maxMs: 2000 }
/** After this many failed probes, calls no longer wait for the search. */
const FAILURES_MAX = 4

export class TunnelSearch {
  readonly #ports: ConnectionPorts
  readonly #found: (proven: ProvenStream) => void
  readonly #probes = new Set<Probe>()
  #count = 0
  #failures = 0
  #lastProbeMs = Number.NEGATIVE_INFINITY

  constructor(ports: ConnectionPorts, found: (proven: ProvenStream) => void) {
    this.#ports = ports
    this.#found = found
  }

  get isHopeful(): boolean {
    return this.#failures < FAILURES_MAX
  }

  /**
   * Opens another tunnel if one is due. Call it periodically.
   * @param isDoubtful whether a node has said that the target is silent, or the target has refused a tunnel
   */
  advance(target: Target & { readonly address: string }, entrance: Entrance, isDoubtful: boolean): void {
    const nowMs = this.#ports.clock.nowMs()
    const isSlow = isDoubtful || this.#count >= QUICK_PROBES
    const pauseMs = isSlow ? backoffMs(SLOW_PAUSE, Math.max(0, this.#count - QUICK_PROBES)) : 0
    if (nowMs - this.#lastProbeMs < pauseMs + 2 * entrance.handshakeMs) return
    this.#lastProbeMs = nowMs
    this.#count++
    const relay = { address: entrance.address, request: encodeRelay({ ...target, token: entrance.token }) }
    const probe = startProbe(this.#ports, target, { address: target.address, relay }, (proven) => {
      this.#probes.delete(probe)
      if (proven === undefined) this.#failures++
      else {
        this.cancel()
        this.#lastProbeMs = this.#ports.clock.nowMs()
        this.#found(proven)
      }
    })
    this.#probes.add(probe)
  }

  cancel(): void {
    for (const probe of this.#probes) probe.cancel()
    this.#probes.clear()
  }
}
