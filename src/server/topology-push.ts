/**
 * Pushes the topology to one client: the first change at once, later ones at most every PUSH_PAUSE_MS. While nodes join
 * and leave, changes follow within milliseconds, and only the newest matters.
 *
 * Clients that know TOPOLOGY_CHANGE receive only what changed since the last topology on their stream, and nothing if
 * they would see no difference.
 */

import type { Clock } from '../kernel/clock.ts'
import type { Scheduler, Timer } from '../kernel/scheduler.ts'
import type { Topology } from '../topology/topology.ts'
import type { FrameStream } from '../wire/transport.ts'
import type { DataPlane } from './data-plane.ts'

export interface TopologyPushPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  dataPlane(): DataPlane | undefined
}

const PUSH_PAUSE_MS = 20

export class TopologyPush {
  readonly #stream: FrameStream
  readonly #ports: TopologyPushPorts
  #lastPushMs = Number.NEGATIVE_INFINITY
  /** The topology that the client received last. */
  #lastSentTopology: Topology | undefined
  /** Set while a newer topology waits for the end of the pause. */
  #timer: Timer | undefined

  constructor(stream: FrameStream, ports: TopologyPushPorts) {
    this.#stream = stream
    this.#ports = ports
  }

  /** Records the topology that the client received with WELCOME. */
  onWelcome(topology: Topology | undefined): void {
    this.#lastSentTopology = topology
  }

  /** Whether the newest topology is still to be sent. */
  get isPushPending(): boolean {
    return this.#timer !== undefined
  }

  /** Sends this topology, or a newer one after the pause. */
  push(plane: DataPlane): void {
    const pauseMs = this.#lastPushMs + PUSH_PAUSE_MS - this.#ports.clock.monotonicMs()
    if (pauseMs <= 0) this.#send(plane)
    else this.#timer ??= this.#ports.scheduler.after(pauseMs, () => this.#sendNewest())
  }

  close(): void {
    this.#timer?.cancel()
    this.#timer = undefined
  }

  #sendNewest(): void {
    this.#timer = undefined
    const plane = this.#ports.dataPlane()
    if (plane !== undefined) this.#send(plane)
  }

  #send(plane: DataPlane): void {
    const baseTopology = this.#lastSentTopology
    const frame = baseTopology === undefined ? plane.topologyFrame : plane.frameSince(baseTopology)
    if (frame === undefined) return
    this.#lastSentTopology = plane.topology
    this.#lastPushMs = this.#ports.clock.monotonicMs()
    // All clients share the frame, so a stream that does not copy what it sends gets its own copy.
    this.#stream.send(this.#stream.copies ? frame : frame.slice())
  }
}
