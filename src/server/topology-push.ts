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
import { TOPOLOGY_CHANGE_VERSION } from '../wire/frames.ts'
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
  #pushedMs = Number.NEGATIVE_INFINITY
  #knowsChanges = false
  /** The topology that the client received last. */
  #sent: Topology | undefined
  /** Set while a newer topology waits for the end of the pause. */
  #timer: Timer | undefined

  constructor(stream: FrameStream, ports: TopologyPushPorts) {
    this.#stream = stream
    this.#ports = ports
  }

  /** The client received this topology with WELCOME. */
  greeted(protocolVersion: number, topology: Topology | undefined): void {
    this.#knowsChanges = protocolVersion >= TOPOLOGY_CHANGE_VERSION
    this.#sent = topology
  }

  /** Whether the newest topology is still to be sent. */
  get isDue(): boolean {
    return this.#timer !== undefined
  }

  /** Sends this topology, or a newer one after the pause. */
  push(plane: DataPlane): void {
    const pauseMs = this.#pushedMs + PUSH_PAUSE_MS - this.#ports.clock.monotonicMs()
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
    const sent = this.#knowsChanges ? this.#sent : undefined
    const frame = sent === undefined ? plane.topologyFrame : plane.frameSince(sent)
    if (frame === undefined) return
    this.#sent = plane.topology
    this.#pushedMs = this.#ports.clock.monotonicMs()
    this.#stream.send(this.#stream.copies ? frame : frame.slice())
  }
}
