/**
 * A client that writes HTTP/2 frames by hand (RFC 9113), so that tests can send frame sequences that no library would
 * produce.
 */

import { connect, type Socket } from 'node:net'

export const Http2Frame = {
  data: 0x0,
  headers: 0x1,
  rstStream: 0x3,
  settings: 0x4,
  ping: 0x6,
  goAway: 0x7,
  windowUpdate: 0x8,
  continuation: 0x9,
} as const

const PREFACE = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'
const END_HEADERS = 0x4
const ACK = 0x1
const CANCEL = Buffer.from([0, 0, 0, 8])

export function http2Frame(
  type: number,
  flags: number,
  stream: number,
  payload: Uint8Array = Buffer.alloc(0),
): Buffer {
  const head = Buffer.alloc(9)
  head.writeUIntBE(payload.length, 0, 3)
  head[3] = type
  head[4] = flags
  head.writeUInt32BE(stream, 5)
  return Buffer.concat([head, payload])
}

/** Header fields for a gRPC call, without compression (RFC 7541). */
export function callHeaders(path: string): Buffer {
  const literal = (name: readonly number[], value: string): Buffer =>
    Buffer.concat([Buffer.from(name), Buffer.from([value.length]), Buffer.from(value)])
  return Buffer.concat([
    Buffer.from([0x83, 0x86]),
    literal([0x04], path),
    literal([0x01], 'test'),
    literal([0x0f, 0x10], 'application/grpc'),
    literal([0x00, 2, 0x74, 0x65], 'trailers'),
  ])
}

export class RawHttp2 {
  readonly socket: Socket
  /** Types of the frames that arrived. */
  readonly received: number[] = []
  /** The payloads of the DATA frames that arrived. */
  readonly payloads: Buffer[] = []
  /** The error code and debug text of the received GOAWAY frame, if there was one. */
  goAway: { readonly code: number; readonly text: string } | undefined
  closed = false
  /**
   * Whether the client answers PING frames. If it does not, a node considers the connection dead after a few seconds.
   */
  answersPings = false
  #rest = Buffer.alloc(0)
  #nextStream = 1

  private constructor(socket: Socket) {
    this.socket = socket
    socket.on('data', (bytes: Buffer) => this.#read(bytes))
    socket.on('error', () => {})
    socket.on('close', () => {
      this.closed = true
    })
  }

  /** @param opening the first bytes to send. The default is the preface and SETTINGS frame of an ordinary client. */
  static async open(port: number, localAddress = '127.0.0.1', opening?: Uint8Array): Promise<RawHttp2> {
    const socket = connect({ port, host: '127.0.0.1', localAddress, noDelay: true })
    const raw = new RawHttp2(socket)
    await new Promise<void>((resolve, reject) => socket.once('connect', resolve).once('error', reject))
    raw.write(opening ?? Buffer.concat([Buffer.from(PREFACE), http2Frame(Http2Frame.settings, 0, 0)]))
    return raw
  }

  write(...frames: readonly Uint8Array[]): void {
    if (!this.closed) this.socket.write(Buffer.concat(frames))
  }

  /** Frames that begin a call and cancel it at once. */
  abandonedCall(path: string): Buffer {
    const stream = this.#nextStream
    this.#nextStream += 2
    return Buffer.concat([
      http2Frame(Http2Frame.headers, END_HEADERS, stream, callHeaders(path)),
      http2Frame(Http2Frame.rstStream, 0, stream, CANCEL),
    ])
  }

  #read(bytes: Buffer): void {
    this.#rest = Buffer.concat([this.#rest, bytes])
    for (;;) {
      if (this.#rest.length < 9) return
      const end = 9 + this.#rest.readUIntBE(0, 3)
      if (this.#rest.length < end) return
      const frame = this.#rest.subarray(0, end)
      this.#rest = this.#rest.subarray(end)
      this.received.push(frame[3] as number)
      if (frame[3] === Http2Frame.data) this.payloads.push(frame.subarray(9))
      if (frame[3] === Http2Frame.ping && frame[4] !== ACK && this.answersPings)
        this.write(http2Frame(Http2Frame.ping, ACK, 0, frame.subarray(9)))
      if (frame[3] === Http2Frame.goAway)
        this.goAway = { code: frame.readUInt32BE(13), text: frame.toString('utf8', 17) }
    }
  }
}
