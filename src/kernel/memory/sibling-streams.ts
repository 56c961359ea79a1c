/**
 * Relates the gRPC streams that share one TCP connection, which the budget for connections counts separately.
 *
 * From Node.js 24 on, node:http2 sends nothing of a stream while an older one has data. A stream can therefore wait for
 * long although its caller keeps reading. It must not be cancelled for that, and other clients must not queue behind it.
 */

export interface Sibling {
  /** The peer's address and port, which identify the TCP connection. */
  readonly address: string
  readonly bytes: number
  /** For a stream of node:http2, returns whether its TCP connection can take no more bytes of any stream. */
  isConnectionFull: (() => boolean) | undefined
  /** What the other streams of its TCP connection held at the last check. */
  siblingBytes: number
  /** Whether no other stream of its TCP connection held or awaited bytes at the last check. */
  isAlone: boolean
}

export class SiblingStreams {
  /** For each address, the longest wait that has ended with progress since the last check. */
  readonly #endedWaitsMs = new Map<string, number>()

  noteEndedWait({ address }: Sibling, waitMs: number): void {
    this.#endedWaitsMs.set(address, Math.max(waitMs, this.#endedWaitsMs.get(address) ?? 0))
  }

  /** A stream gets no closer to a stall while other streams keep its TCP connection full for half of the time. */
  excusedMs(stream: Sibling): number {
    const waitMs = this.#endedWaitsMs.get(stream.address)
    return waitMs !== undefined && stream.isConnectionFull?.() === true ? 2 * waitMs : 0
  }

  /** @param streams all that hold more than their allowance, or wait for room */
  endCheck(streams: ReadonlySet<Sibling>): void {
    this.#endedWaitsMs.clear()
    const sums = new Map<string, { count: number; bytes: number }>()
    for (const { address, bytes } of streams) {
      const sum = sums.get(address)
      sums.set(address, { count: 1 + (sum?.count ?? 0), bytes: bytes + (sum?.bytes ?? 0) })
    }
    for (const stream of streams) {
      const sum = sums.get(stream.address)
      stream.isAlone = sum?.count === 1
      stream.siblingBytes = (sum?.bytes ?? 0) - stream.bytes
    }
  }
}
