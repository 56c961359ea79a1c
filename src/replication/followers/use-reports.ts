/**
 * Tells followers and learners which entries were read (engine/eviction/use-times.ts). Reports are outside the log, and
 * nothing waits for them. A node that lags behind gets none.
 *
 * `USES := type(0x3c) (partition:varint uses)*`
 */

import type { Engine } from '../../engine/engine.ts'
import { type ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { readUses, type Uses, writeUses } from '../../kernel/uses.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { beginFrame, FrameType } from '../../wire/frames.ts'
import type { NodeState } from '../state/node-state.ts'
import type { LogShipping } from './log-shipping.ts'

const BATCH_MS = 100
/** A frame of this size is applied within one slice. */
const FRAME_BYTES = 4096
const LAG_MS_MAX = 1000

type Report = readonly [partition: number, uses: Uses]

export class UseReports {
  readonly #node: NodeState
  readonly #shipping: LogShipping
  readonly #w = new ByteWriter()
  #timer: Timer | undefined

  constructor(node: NodeState, shipping: LogShipping) {
    this.#node = node
    this.#shipping = shipping
    const { uses } = node.engine
    uses.reportEarly = () => node.scheduler.endOfTurn(() => this.#send(uses.takeReports()))
    uses.beginBatch = () => {
      this.#timer = node.scheduler.after(BATCH_MS, () => this.#send(uses.endBatch()))
      return node.clock.monotonicMs()
    }
  }

  close(): void {
    this.#timer?.cancel()
  }

  #send(batch: Iterable<Report>): void {
    const { replicas, clock } = this.#node
    const byNode = new Map<NodeIndex, Report[]>()
    for (const report of batch) {
      const replica = replicas.get(report[0])
      if (replica?.role !== 'primary') continue
      for (const { node } of [...replica.members, ...replica.learners])
        if (byNode.get(node)?.push(report) === undefined) byNode.set(node, [report])
    }
    for (const [node, reports] of byNode) {
      const peer = this.#shipping.peer(node)
      if (!peer?.available || clock.monotonicMs() - peer.unansweredSinceMs > LAG_MS_MAX) continue
      while (reports.length > 0) {
        writeUsesFrame(this.#w, reports)
        peer.sendWritten(this.#w)
      }
    }
  }
}

/** Writes one frame, and removes the reports that it has from the list. */
export function writeUsesFrame(w: ByteWriter, reports: Report[]): void {
  beginFrame(w, FrameType.uses)
  while (reports.length > 0 && w.length < FRAME_BYTES) {
    const [partition, uses] = reports.pop() as Report
    w.varint(partition)
    writeUses(w, uses)
  }
}

export function applyUsesFrame(engine: Engine, r: ByteReader): void {
  while (r.remaining > 0) engine.uses.merge(r.varint(), readUses(r))
}
