/**
 * Makes a tunnel (wire/tunnel.ts) look like a socket, so that TLS and HTTP/2 run inside it as they do on any other
 * connection. A tunnel cannot be half closed: ending the socket ends both directions, after the queued bytes.
 */

import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { ByteWriter } from '../../kernel/bytes.ts'
import type { CacheError } from '../../kernel/errors.ts'
import { OWN_BUFFER_BYTES_MAX, SPARES } from '../../kernel/memory/spare-buffers.ts'
import type { Dialer, FrameHandler, FrameStream, RelayRoute } from '../../wire/transport.ts'
import { openTunnel, sendTunnelData, TUNNEL_CHUNK_BYTES, tunnelDataOf } from '../../wire/tunnel.ts'

/** The owner of the attempt usually aborts it sooner. */
const CONNECT_TIMEOUT_MS = 8000

/** All tunnels build their frames here. A frame is copied when it is sent. */
const writer = new ByteWriter(64)
/**
 * All tunnels gather the next part of a write here. It holds more than the shared write buffer (direct/outflow.ts), whose
 * bytes must be copied before the tunnel's own socket uses that buffer.
 */
let portion: Buffer | undefined
const PORTION_BYTES = 2 * TUNNEL_CHUNK_BYTES

export class TunnelSocket extends Duplex {
  readonly remoteAddress: string
  readonly remotePort: number
  bytesWritten = 0
  /** Receives the frames and events of the tunnel. */
  readonly handler: FrameHandler = {
    frame: (body) => this.#receive(tunnelDataOf(body)),
    drained: () => this.#send(),
    closed: (error) => this.#onClosed(error),
  }
  readonly #tunnel: FrameStream
  /** The rest of the current write. It is copied only when the tunnel has room, so a slow reader causes no large copies. */
  #unsent: Buffer[] = []
  #written: (() => void) | undefined

  /** @param address the other end of the connection, as `host:port` */
  constructor(tunnel: FrameStream, address: string) {
    // The tunnel is paused as soon as bytes are unread, because its stream counts what waits and this socket does not.
    super({ allowHalfOpen: false, readableHighWaterMark: 0 })
    const colon = address.lastIndexOf(':')
    this.remoteAddress = address.slice(0, colon)
    this.remotePort = Number(address.slice(colon + 1))
    this.#tunnel = tunnel
    // The code that uses the socket learns of an error from `close`, and may not have added its listener yet.
    this.on('error', () => {})
  }

  /** Node.js accepts any duplex stream as a connection, although its types ask for a socket. */
  get asSocket(): Socket {
    return this as Duplex as Socket
  }

  override _read(): void {
    this.#tunnel.resume()
  }

  override _writev(chunks: { chunk: Buffer }[], done: () => void): void {
    this.#unsent = chunks.map(({ chunk }) => chunk)
    this.#written = done
    this.#send()
  }

  override _final(done: () => void): void {
    this.#tunnel.close()
    done()
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#tunnel.close()
    this.#unsent = []
    this.#completeWrite()
    done(error)
  }

  /** Delivers on the next tick, because TLS decrypts into the shared read buffer, which still holds the outer read. */
  #receive(data: Uint8Array): void {
    const spare = data.length > OWN_BUFFER_BYTES_MAX ? SPARES.take(data.length) : undefined
    spare?.set(data)
    const bytes = spare === undefined ? Buffer.from(data) : Buffer.from(spare.buffer, 0, data.length)
    process.nextTick(() => {
      if (this.destroyed) return
      // `push` returns true only if the reader has taken the bytes. TLS and both kinds of HTTP/2 copy what they keep.
      if (!this.push(bytes)) this.#tunnel.pause()
      else if (spare !== undefined) SPARES.give(spare)
    })
  }

  #send(): void {
    while (this.#unsent.length > 0) if (!sendTunnelData(this.#tunnel, writer, this.#nextPortion())) return
    this.#completeWrite()
  }

  #nextPortion(): Buffer {
    portion ??= Buffer.allocUnsafeSlow(PORTION_BYTES)
    let bytes = 0
    let wholeChunks = 0
    for (const chunk of this.#unsent) {
      const copied = chunk.copy(portion, bytes)
      bytes += copied
      if (copied < chunk.length) {
        this.#unsent[wholeChunks] = chunk.subarray(copied)
        break
      }
      wholeChunks++
    }
    this.#unsent.splice(0, wholeChunks)
    this.bytesWritten += bytes
    return portion.subarray(0, bytes)
  }

  #completeWrite(): void {
    const written = this.#written
    this.#written = undefined
    written?.()
  }

  #onClosed(error: CacheError | undefined): void {
    process.nextTick(() => {
      if (error !== undefined || this.readableLength > 0) this.destroy(error)
      else {
        this.push(null)
        setImmediate(() => this.destroy())
      }
    })
  }
}

/**
 * Resolves with a connection to `address` through the relay.
 * @throws CacheError UNAVAILABLE
 */
export function connectThrough(
  dialer: Dialer,
  relay: RelayRoute,
  address: string,
  signal: AbortSignal,
): Promise<Socket> {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted()
    let socket: TunnelSocket | undefined
    const abort = (): void => tunnel.close(true)
    const tunnel = openTunnel(dialer, relay, CONNECT_TIMEOUT_MS, {
      opened: () => {
        signal.removeEventListener('abort', abort)
        socket = new TunnelSocket(tunnel, address)
        resolve(socket.asSocket)
      },
      frame: (body) => socket?.handler.frame(body),
      drained: () => socket?.handler.drained(),
      closed: (error) => {
        signal.removeEventListener('abort', abort)
        if (socket === undefined) reject(error)
        else socket.handler.closed(error)
      },
    })
    signal.addEventListener('abort', abort, { once: true })
  })
}

/**
 * Makes a socket that Node.js has laid over a tunnel report the caller's address, which grpc-js and the limits read
 * from there. Such a socket has no address of its own, and returns the private member that is set here.
 */
export function showCaller(socket: object, { remoteAddress, remotePort }: Socket): void {
  Reflect.set(socket, '_peername', { address: remoteAddress, port: remotePort })
}
