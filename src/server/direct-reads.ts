/** Answers reads from clients in the node's own process by a direct call, with the same consistency as on a stream. */

import { ByteWriter } from '../kernel/bytes.ts'
import { OWN_PROCESS } from '../security/identity.ts'
import type { LocalNode } from '../wire/local-node.ts'
import type { Operation } from '../wire/operations.ts'
import type { DataPlane } from './data-plane.ts'
import type { CallMonitor } from './inspection/call-monitor.ts'

export interface DirectReadsPorts {
  readonly calls: CallMonitor
  /** Undefined until a topology is committed. */
  dataPlane(): DataPlane | undefined
  isStopping(): boolean
}

export class DirectReads implements LocalNode {
  readonly #ports: DirectReadsPorts
  readonly #result = new ByteWriter()

  constructor(ports: DirectReadsPorts) {
    this.#ports = ports
  }

  read(op: Operation, body: Uint8Array, nowMs: number): ByteWriter | undefined {
    const plane = this.#ports.dataPlane()
    if (plane === undefined || this.#ports.isStopping()) return undefined
    const { work, selfFencing } = plane.replicator
    // Transfers of large values slow down while small requests arrive.
    work.recordCall(nowMs, true)
    // The process may have been paused since the last request, so check whether the node is isolated by now.
    selfFencing.refresh(nowMs)
    const w = this.#result
    w.clear()
    if (!plane.dispatcher.readAtOnce(op, body, nowMs, w)) return undefined
    const sampleWeight = this.#ports.calls.sampler.next()
    if (sampleWeight > 0) this.#recordSample(plane, op, body, sampleWeight, nowMs)
    return w
  }

  #recordSample(
    { engine }: DataPlane,
    op: Operation,
    body: Uint8Array,
    sampleWeight: number,
    startMs: number,
  ): void {
    const { calls } = this.#ports
    const { regionId, opcode } = op
    const nowMs = calls.clock.monotonicMs()
    calls.recordLatency(
      { regionId, opcode, kind: 'read', durationMs: nowMs - startMs, weight: sampleWeight, error: undefined },
      nowMs,
    )
    calls.recordKeyRequests(engine, op, body, 'reads', sampleWeight, OWN_PROCESS.name)
  }
}
