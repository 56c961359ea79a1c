/**
 * Makes gRPC calls through a stub that is generated only from the .proto files, such as proto/cache.proto, as a client
 * in another language would.
 */

import {
  type Client,
  type ClientReadableStream,
  credentials,
  loadPackageDefinition,
  Metadata,
  type ServiceError,
} from '@grpc/grpc-js'
import { loadSync } from '@grpc/proto-loader'
import { PATIENT } from '../runner/patience.ts'

// biome-ignore lint/suspicious/noExplicitAny: a stub made at run time and its replies have no static types.
export type Reply = any

const PROTOS: Reply = loadPackageDefinition(
  loadSync(['proto/cache.proto', 'proto/admin.proto'], {
    longs: Number,
    enums: String,
    defaults: true,
    oneofs: true,
  }),
)

const OWN_CONNECTION = { 'grpc.use_local_subchannel_pool': 1, 'grpc.max_receive_message_length': -1 }

/** Returns a request of the Cache service as it is sent over HTTP/2, with its length prefix. */
export function requestFrame(method: string, request: object): Buffer {
  const message: Buffer = PROTOS.ringcache.v1.Cache.service[method].requestSerialize(request)
  const prefix = Buffer.alloc(5)
  prefix.writeUInt32BE(message.length, 1)
  return Buffer.concat([prefix, message])
}

export class Stub {
  readonly #client: Client & Reply
  readonly #metadata = new Metadata()

  constructor(address: string, token?: string, service: 'Cache' | 'Admin' = 'Cache') {
    this.#client = new PROTOS.ringcache.v1[service](address, credentials.createInsecure(), OWN_CONNECTION)
    if (token !== undefined) this.#metadata.set('authorization', `Bearer ${token}`)
  }

  call(method: string, request: object, timeoutMs: number = PATIENT.timeout): Promise<Reply> {
    return new Promise((resolve, reject) => {
      const answered = (error: ServiceError | null, reply: Reply): void =>
        error === null ? resolve(reply) : reject(error)
      this.#client[method](request, this.#metadata, { deadline: Date.now() + timeoutMs }, answered)
    })
  }

  /** Starts a server-streaming call, and resolves once the first reply has arrived. */
  async open(method: string, request: object, timeoutMs: number = 10 * PATIENT.timeout): Promise<OpenStream> {
    const call: ClientReadableStream<Reply> = this.#client[method](request, this.#metadata, {
      deadline: Date.now() + timeoutMs,
    })
    // Ignore error events, because the stream can fail while the test is not reading it.
    call.on('error', () => {})
    const replies = call[Symbol.asyncIterator]()
    const next = async (): Promise<Reply> => (await replies.next()).value
    return { first: await next(), next, [Symbol.dispose]: () => call.cancel() }
  }

  close(): void {
    this.#client.close()
  }
}

/** A stream of replies, which is read only when `next` is called. Disposing of the stream cancels the call. */
export interface OpenStream extends Disposable {
  readonly first: Reply
  next(): Promise<Reply>
}

/** Returns the `ringcache-code` trailer of a failed call, or `OK` if the call succeeds. */
export function codeOf(answer: Promise<unknown>): Promise<string> {
  return answer.then(
    () => 'OK',
    (error: ServiceError) => String(error.metadata?.get('ringcache-code')[0] ?? error.message),
  )
}

export function text(value: string): object {
  return { data: Buffer.from(value), encoding: 'TEXT' }
}

/** Returns a reply of the Cache service as grpc-js encodes it, without its length prefix. */
export function encodeReply(method: string, reply: object): Buffer {
  return PROTOS.ringcache.v1.Cache.service[method].responseSerialize(reply)
}
