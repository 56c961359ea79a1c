/**
 * Attempts of writes that were sent, and whose answer the client no longer awaits: after a timeout, an abort or the loss of
 * the stream. The node may still receive one, so no further write of its key is sent until that is impossible:
 *
 * - its answer has arrived after all,
 * - the node has welcomed a newer stream of the same lane, for which it closes the older one, or
 * - its partition has another epoch, in which the node refuses it.
 *
 * There are at most as many as operations can be pending on the streams.
 */

import type { Link, PendingRing } from '../calls/pending.ts'
import type { Line, RegionOrder, Turn } from './lines.ts'

export interface Stray {
  readonly link: Link | undefined
  readonly partition: number
  readonly partitionEpoch: number
  readonly lines: readonly Line[]
  /** Are told of its end. */
  readonly waiting: (() => void)[]
}

export class Strays {
  /** By the ring of the connection, then by request id. */
  readonly #all = new Map<PendingRing, Map<number, Stray>>()
  readonly #wake: (line: Line) => void

  /** @param wake the line has lost a stray */
  constructor(wake: (line: Line) => void) {
    this.#wake = wake
  }

  /** The last attempt of the write gets no answer. */
  add(turn: Turn): void {
    const { ring, requestId, link, partition, partitionEpoch, generation } = turn
    if (ring === undefined || turn.hasLeft) return
    const ofRing = this.#all.get(ring) ?? new Map<number, Stray>()
    if (ofRing.has(requestId)) return
    // A turn that was alone gets its line now.
    turn.region.lineOf(turn.key)
    const lines: Line[] = []
    for (let place = turn.place; place !== undefined; place = place.sibling) lines.push(place.line)
    for (const line of lines) line.strays++
    generation?.late()
    this.#all.set(ring, ofRing.set(requestId, { link, partition, partitionEpoch, lines, waiting: [] }))
  }

  /** The node has answered the request. */
  end(ring: PendingRing, requestId: number): void {
    const ofRing = this.#all.get(ring)
    const stray = ofRing?.get(requestId)
    if (ofRing === undefined || stray === undefined) return
    ofRing.delete(requestId)
    if (ofRing.size === 0) this.#all.delete(ring)
    for (const line of stray.lines) {
      line.strays--
      this.#wake(line)
    }
    for (const tell of stray.waiting) tell()
  }

  /** The earlier streams of the connection are closed. */
  endAll(ring: PendingRing): void {
    for (const requestId of this.#all.get(ring)?.keys() ?? []) this.end(ring, requestId)
  }

  /** Ends those that the present topology rules out. */
  endWhere(isOver: (stray: Stray) => boolean): void {
    for (const [ring, ofRing] of this.#all)
      for (const [requestId, stray] of ofRing) if (isOver(stray)) this.end(ring, requestId)
  }

  /** Resolves once those that the region has now have ended. Undefined if it has none. */
  endIn(region: RegionOrder): Promise<unknown> | undefined {
    const ends: Promise<void>[] = []
    for (const ofRing of this.#all.values())
      for (const { lines, waiting } of ofRing.values())
        if (lines[0]?.region === region) ends.push(new Promise((resolve) => waiting.push(resolve)))
    return ends.length === 0 ? undefined : Promise.all(ends)
  }
}
