/**
 * An in-memory server on 127.0.0.1 that implements enough of the S3 protocol for small objects. It can imitate the ways
 * in which real servers differ on bulk deletes.
 */

import { createHash } from 'node:crypto'
import { createServer, type IncomingMessage, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'

/**
 * How the server handles a request to delete many objects. `taken` accepts it, `wants-md5` refuses it without a
 * Content-MD5 header as older servers do, and `not-implemented` always refuses it.
 */
export type ManyDeletes = 'taken' | 'wants-md5' | 'not-implemented'

interface Answer {
  readonly status: number
  readonly body?: string | Buffer
  /** The Content-Range header, if the body is only a part of an object. */
  readonly range?: string
}

export class MemoryS3 {
  readonly objects: Map<string, Buffer> = new Map()
  /** The names of the objects that the server refuses to delete. */
  readonly locked: Set<string> = new Set()
  /** The received requests, each as `METHOD path` together with the AWS region in its signature. */
  readonly requests: { readonly what: string; readonly region: string | undefined }[] = []
  readonly #manyDeletes: ManyDeletes
  readonly #server: Server

  constructor(manyDeletes: ManyDeletes = 'taken') {
    this.#manyDeletes = manyDeletes
    this.#server = createServer((incoming, outgoing) => {
      const pieces: Buffer[] = []
      incoming.on('data', (piece: Buffer) => pieces.push(piece))
      incoming.on('end', () => {
        const { status, body, range } = this.#answer(incoming, Buffer.concat(pieces))
        outgoing.statusCode = status
        outgoing.setHeader('etag', '"1"')
        if (range !== undefined) outgoing.setHeader('content-range', range)
        outgoing.end(body)
      })
    })
  }

  async listen(): Promise<string> {
    await new Promise<void>((settle) => this.#server.listen(0, '127.0.0.1', settle))
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  async close(): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((settle) => this.#server.close(settle))
  }

  #answer({ method, url = '', headers }: IncomingMessage, body: Buffer): Answer {
    const { pathname, searchParams } = new URL(url, 'http://any')
    const name = decodeURIComponent(pathname.split('/').slice(2).join('/'))
    this.requests.push({
      what: `${method} ${name}${searchParams.has('delete') ? '?delete' : ''}`,
      region: /Credential=[^/]+\/\d+\/([^/]+)\//.exec(headers.authorization ?? '')?.[1],
    })
    switch (method) {
      case 'PUT':
        this.objects.set(name, body)
        return { status: 200 }
      case 'DELETE':
        if (this.locked.has(name)) return refusal(403, 'AccessDenied')
        this.objects.delete(name)
        return { status: 204 }
      case 'POST':
        return this.#deleteMany(headers['content-md5'], body)
      default:
        return name === ''
          ? { status: 200, body: this.#listing(searchParams.get('prefix') ?? '') }
          : this.#content(name, headers.range)
    }
  }

  /** @param range the Range header, such as `bytes=0-99` or `bytes=100-` */
  #content(name: string, range: string | undefined): Answer {
    const object = this.objects.get(name)
    if (object === undefined) return refusal(404, 'NoSuchKey')
    if (range === undefined) return { status: 200, body: object }
    const [, from, last] = /^bytes=(\d+)-(\d*)$/.exec(range) ?? []
    const begin = Number(from)
    if (begin >= object.length) return refusal(416, 'InvalidRange')
    const body = object.subarray(begin, last === '' ? undefined : Number(last) + 1)
    return { status: 206, body, range: `bytes ${begin}-${begin + body.length - 1}/${object.length}` }
  }

  #listing(prefix: string): string {
    const found = [...this.objects].filter(([name]) => name.startsWith(prefix))
    const contents = found.map(
      ([name, { length }]) => `<Contents><Key>${name}</Key><Size>${length}</Size></Contents>`,
    )
    return `<ListBucketResult><IsTruncated>false</IsTruncated>${contents.join('')}</ListBucketResult>`
  }

  #deleteMany(md5: string | string[] | undefined, body: Buffer): Answer {
    if (this.#manyDeletes === 'not-implemented') return refusal(501, 'NotImplemented')
    const isRight = md5 === createHash('md5').update(body).digest('base64')
    if (this.#manyDeletes === 'wants-md5' && !isRight) return refusal(400, 'InvalidRequest')
    const errors: string[] = []
    for (const [, name = ''] of body.toString().matchAll(/<Key>([^<]+)<\/Key>/g)) {
      if (!this.locked.has(name)) this.objects.delete(name)
      else errors.push(`<Error><Key>${name}</Key><Code>AccessDenied</Code><Message>locked</Message></Error>`)
    }
    return { status: 200, body: `<DeleteResult>${errors.join('')}</DeleteResult>` }
  }
}

function refusal(status: number, code: string): Answer {
  return { status, body: `<Error><Code>${code}</Code><Message>as asked</Message></Error>` }
}
