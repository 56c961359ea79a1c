/**
 * Looks for a tunnel to one node through an *entrance*: a given address, such as that of a load balancer, which is the
 * client's only way into the cluster, or which it has chosen as its relay.
 *
 * Each connection to an entrance may lead to another node, or to one that has just stopped and gives no answer. What
 * the node on an open stream says thus proves nothing about the next connection. So the search opens connections, without
 * ending the earlier ones, until a node answers on one of them. It then waits for that node's tunnel, because further
 * tunnels would only slow down a busy target.
 */

import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import { encodeRelay, type Target } from '../../wire/tunnel.ts'
import type { ConnectionPorts } from './connection-ports.ts'
import { type Probe, type ProvenStream, startProbe } from './probe.ts'
import type { Entrance } from './route-context.ts'

/** This many probes follow each other quickly. If one in three connections is lost, all are lost once in 59,000 times. */
const QUICK_PROBES = 10
const SLOW_PAUSE: Backoff = { firstMs: 500, maxMs: 2000 }
/** A relay that has answered gets this long to open its tunnel or to refuse it. */
const RELAY_PATIENCE_MS = 1000
/** After this many failed probes, calls no longer wait for the search. */
const FAILURES_MAX = 4

export class TunnelSearch {
  readonly #ports: ConnectionPorts
  readonly #found: (proven: ProvenStream) => void
  /** The running probes, each with the time at which its relay has answered. */
  readonly #probes = new Map<Probe, number>()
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
    if (nowMs - Math.max(...this.#probes.values()) < RELAY_PATIENCE_MS + 2 * entrance.handshakeMs) return
    const isSlow = isDoubtful || this.#count >= QUICK_PROBES
    const pauseMs = isSlow ? backoffMs(SLOW_PAUSE, Math.max(0, this.#count - QUICK_PROBES)) : 0
    if (nowMs - this.#lastProbeMs < pauseMs + 2 * entrance.handshakeMs) return
    this.#lastProbeMs = nowMs
    this.#count++
    const onAnswer = (): void => void this.#probes.set(probe, this.#ports.clock.nowMs())
    const relay = {
      onAnswer,
      address: entrance.address,
      request: encodeRelay({ ...target, token: entrance.token }),
    }
    const probe: Probe = startProbe(this.#ports, target, { address: target.address, relay }, (proven) => {
      this.#probes.delete(probe)
      if (proven === undefined) this.#failures++
      else {
        this.cancel()
        this.#lastProbeMs = this.#ports.clock.nowMs()
        this.#found(proven)
      }
    })
    this.#probes.set(probe, Number.NEGATIVE_INFINITY)
  }

  cancel(): void {
    for (const probe of this.#probes.keys()) probe.cancel()
    this.#probes.clear()
  }
}
