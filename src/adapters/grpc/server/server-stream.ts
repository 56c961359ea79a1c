/** The accepting end of an Exchange stream. */

import { CacheError } from '../../../kernel/errors.ts'
import { encodeError } from '../../../wire/handshake.ts'
import type { FrameHandler, WideStream } from '../../../wire/transport.ts'
import type { Carrier } from '../carrier.ts'
import { MESSAGE_BYTES_MAX } from '../channel-options.ts'
import { ExchangeStream } from '../exchange-stream.ts'

export interface ServerStreamEvents {
  /** Enlarges the flow-control window. */
  widen(kind: WideStream): void
  countAs?(count: 0 | 2): void
  /** Called when the peer has sent a frame that is too large or malformed. */
  rejected?(error: CacheError): void
  closed(): void
}

export class GrpcServerStream extends ExchangeStream {
  readonly #carrier: Carrier
  readonly #peer: string
  readonly #events: ServerStreamEvents

  constructor(carrier: Carrier, peer: string, events: ServerStreamEvents) {
    super('open', carrier, MESSAGE_BYTES_MAX)
    this.#carrier = carrier
    this.#peer = peer
    this.#events = events
  }

  /** Delivers frames to `handler` from now on. */
  start(handler: FrameHandler): void {
    this.handler = handler
    this.#carrier.pings?.watch((silentMs) => {
      const message = `nothing has arrived from ${this.#peer} for ${silentMs} ms, and it did not answer a ping`
      this.abort(new CacheError('UNAVAILABLE', message, { failure: 'timeout' }))
    })
    this.attach(this.#carrier)
  }

  widen(kind: WideStream): void {
    if (this.state === 'open') this.#events.widen(kind)
  }

  countAs(count: 0 | 2): void {
    if (this.state === 'open') this.#events.countAs?.(count)
  }

  protected override remoteEnded(): void {
    this.endOrderly()
  }

  /** Sends the reason to the peer, then ends the stream. */
  protected override rejected(error: CacheError): void {
    if (this.state !== 'open') return
    this.failure = error
    this.#events.rejected?.(error)
    this.send(encodeError(error.code, error.message))
    this.endOrderly()
  }

  protected override reason(): CacheError | undefined {
    if (this.state !== 'open') return this.failure
    return new CacheError('UNAVAILABLE', `the stream from ${this.#peer} was reset`, { failure: 'reset' })
  }

  protected override released(): void {
    this.#events.closed()
  }
}
