/** Answers reads from clients in the node's own process by a direct call, with the same consistency as on a stream. */

import type { Engine } from '../engine/engine.ts'
import { ByteWriter } from '../kernel/bytes.ts'
import type { LocalNode } from '../wire/local-node.ts'
import type { Operation } from '../wire/operations.ts'
import type { DataPlane } from './data-plane.ts'

export interface DirectReadsPorts {
  readonly calls: { recordDirectRead(engine: Engine, op: Operation, body: Uint8Array, startMs: number): void }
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
    const { work, selfFencing } = plane.replicator.parts
    // Transfers of large values slow down while small requests arrive.
    work.recordCall(nowMs, true)
    // The process may have been paused since the last request, so check whether the node is isolated by now.
    selfFencing.refresh(nowMs)
    const w = this.#result
    w.clear()
    if (!plane.dispatcher.readAtOnce(op, body, nowMs, w)) return undefined
    this.#ports.calls.recordDirectRead(plane.engine, op, body, nowMs)
    return w
  }
}
