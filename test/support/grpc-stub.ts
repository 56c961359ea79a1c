/** Calls through a stub that is made of proto/cache.proto alone, which is what any other language has. */

import {
  type Client,
  type ClientReadableStream,
  credentials,
  loadPackageDefinition,
  Metadata,
  type ServiceError,
} from '@grpc/grpc-js'
import { loadSync } from '@grpc/proto-loader'
import { PATIENT } from './patience.ts'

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

const OWN_CONNECTION = { 'grpc.use_local_subchannel_pool': 1 }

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

  /** Resolves with the first reply. */
  async open(method: string, request: object, timeoutMs: number = 10 * PATIENT.timeout): Promise<OpenStream> {
    const call: ClientReadableStream<Reply> = this.#client[method](request, this.#metadata, {
      deadline: Date.now() + timeoutMs,
    })
    // It can end while nobody reads.
    call.on('error', () => {})
    const replies = call[Symbol.asyncIterator]()
    const next = async (): Promise<Reply> => (await replies.next()).value
    return { first: await next(), next, [Symbol.dispose]: () => call.cancel() }
  }

  close(): void {
    this.#client.close()
  }
}

/** It is read only as far as `next` is called. Disposing cancels it. */
export interface OpenStream extends Disposable {
  readonly first: Reply
  next(): Promise<Reply>
}

/** The trailer `ringcache-code` of a call that fails, else `OK`. */
export function codeOf(answer: Promise<unknown>): Promise<string> {
  return answer.then(
    () => 'OK',
    (error: ServiceError) => String(error.metadata?.get('ringcache-code')[0] ?? error.message),
  )
}

export function text(value: string): object {
  return { data: Buffer.from(value), encoding: 'TEXT' }
}
