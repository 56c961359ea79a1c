/**
 * Keeps a message from overtaking an earlier one of its channel on the other stream to the same node (R83). After a
 * timeout or a lost stream, the node may still receive the earlier message. That ends when its answer arrives after all,
 * or when the node has welcomed a newer stream.
 *
 * The number of these messages is bounded by the operations that can be pending on the streams.
 */

import type { Call, PendingRing } from '../calls/pending.ts'

export class UnconfirmedMessages {
  /** The last such request of each channel. Its connection is identified by its `PendingRing`. */
  readonly #byChannel = new Map<string, { readonly call: Call; readonly ring: PendingRing }>()

  get isEmpty(): boolean {
    return this.#byChannel.size === 0
  }

  /** Records that the client has stopped waiting for a request that it has sent. Calls without a message are ignored. */
  add(call: Call, ring: PendingRing): void {
    if (call.channel !== undefined) this.#byChannel.set(call.channel, { call, ring })
  }

  /** Returns whether a message of the channel could overtake one of these if it took the connection of `ring`. */
  holdsBack(channel: string, ring: PendingRing | undefined): boolean {
    const earlier = this.#byChannel.get(channel)
    return earlier !== undefined && earlier.ring !== ring
  }

  onAnswer(call: Call | undefined): void {
    if (call?.channel !== undefined && this.#byChannel.get(call.channel)?.call === call)
      this.#byChannel.delete(call.channel)
  }

  onReplaced(ring: PendingRing): void {
    for (const [channel, earlier] of this.#byChannel)
      if (earlier.ring === ring) this.#byChannel.delete(channel)
  }
}
