/** The part of a client's stream that concerns relays: its LOCATE questions, or the tunnel that the stream carries. */

import { ByteReader } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import type { ConnectionShare } from '../kernel/memory/connection-budget.ts'
import type { FrameStream, Remote } from '../wire/transport.ts'
import { decodeLocate, decodeRelay, encodeLocated, type Sighting, type Target } from '../wire/tunnel.ts'
import type { RelayedCaller, RelayPort, Tunnel } from './relay-port.ts'

/** Further questions get no answer. A client asks about each of up to 100 nodes, for two streams. */
const QUESTIONS_MAX = 512
/** No answer is added to a longer queue, so that a client that asks without reading takes no memory. */
const QUEUED_BYTES_MAX = 1024 * 1024

export class SessionRelay {
  /** The node to which the caller wants a tunnel, if its first frame was RELAY. */
  target: Target | undefined
  tunnel: Tunnel | undefined
  readonly #stream: FrameStream
  readonly #remote: Remote
  readonly #share: ConnectionShare
  readonly #relay: RelayPort
  #questions = 0

  constructor(stream: FrameStream, remote: Remote, share: ConnectionShare, relay: RelayPort) {
    this.#share = share
    this.#stream = stream
    this.#remote = remote
    this.#relay = relay
  }

  /** Answers LOCATE. A caller that has not authenticated learns only whether this node is the one that it names. */
  answer(body: Uint8Array, isAuthenticated: boolean): void {
    const locate = decodeLocate(new ByteReader(body, 1))
    const send = (sighting: Sighting): void => {
      if (this.#stream.queuedBytes <= QUEUED_BYTES_MAX)
        this.#stream.send(encodeLocated({ question: locate.question, ...sighting }))
    }
    if (!isAuthenticated) send({ reach: this.#relay.isSelf(locate) ? 'self' : 'silent', roundTripMs: 0 })
    else if (this.#questions < QUESTIONS_MAX) {
      this.#questions++
      void this.#relay.locate(locate).then((sighting) => {
        this.#questions--
        send(sighting)
      })
    }
  }

  /**
   * Reads a RELAY frame.
   * @returns the caller's token
   * @throws CacheError PROTOCOL_ERROR if the stream is itself relayed
   */
  request(body: Uint8Array): string {
    if (this.#remote.relay !== undefined)
      throw new CacheError('PROTOCOL_ERROR', 'a tunnel cannot be opened inside a tunnel')
    const { token, ...target } = decodeRelay(new ByteReader(body, 1))
    this.target = target
    return token
  }

  /** Opens the requested tunnel, once the caller has authenticated. */
  open(target: Target, events: Pick<RelayedCaller, 'opened' | 'end'>): void {
    this.tunnel = this.#relay.open(target, {
      stream: this.#stream,
      share: this.#share,
      address: this.#remote.address,
      ...events,
    })
  }
}
