/**
 * Tests backups on S3 servers that refuse a request at first, or that answer late, twice or differently than requested.
 */

import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type RequestListener } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect } from 'node:util'
import { Worker } from 'node:worker_threads'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { S3Store, type S3StoreOptions } from '../../src/adapters/backup/s3-store.ts'
import { isolateAws, routeAwsTo, writeAwsFile } from '../support/backup/aws-environment.ts'
import {
  type RecordedRequest,
  ScriptedHttp,
  type ScriptedResponse,
} from '../support/protocol/scripted-http.ts'
import { randomChunks, whole } from './backup-store.contract.ts'

const MIB = 1024 * 1024
const closings: (() => unknown)[] = []

beforeEach(() => isolateAws('key', 'hidden'))
afterEach(async () => {
  for (const close of closings.splice(0).reverse()) await close()
})

const LISTING = { body: '<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>' }

function refusal(status: number, code: string, more = ''): ScriptedResponse {
  return { status, body: `<Error><Code>${code}</Code><Message>as asked</Message>${more}</Error>` }
}

async function serve(
  answer: (asked: RecordedRequest) => ScriptedResponse | undefined,
): Promise<{ server: ScriptedHttp; endpoint: string }> {
  const server = new ScriptedHttp(
    (asked) => answer(asked) ?? (asked.path.includes('list-type') ? LISTING : {}),
  )
  closings.push(() => server.close())
  return { server, endpoint: await server.listen() }
}

async function open(endpoint: string, options: Partial<S3StoreOptions> = {}): Promise<S3Store> {
  routeAwsTo(endpoint)
  const store = await S3Store.open({ bucket: 'b', endpoint, region: 'here', attempts: 3, ...options })
  closings.push(() => store.close())
  return store
}

const regionOf = ({ headers }: RecordedRequest): string | undefined => headers.authorization?.split('/')[2]
const accessKeyOf = ({ headers }: RecordedRequest): string | undefined =>
  /Credential=([^/]+)/.exec(headers.authorization ?? '')?.[1]

/**
 * Returns a request handler that accepts a multipart upload. `end` supplies the response to the request that completes
 * the upload.
 */
const multipartHandler = (end: (tries: number) => ScriptedResponse, length = 9 * MIB) => {
  let tries = 0
  return ({ method, path }: RecordedRequest): ScriptedResponse | undefined => {
    if (path.includes('?uploads'))
      return {
        body: '<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>',
      }
    if (method === 'HEAD') return { headers: { 'content-length': String(length) } }
    if (method === 'POST') return end(++tries)
    return method === 'PUT' ? { headers: { etag: '"e"' } } : undefined
  }
}
const COMPLETE = {
  body: '\n <CompleteMultipartUploadResult><ETag>"e-2"</ETag></CompleteMultipartUploadResult>',
}

async function* zeros(bytes: number): AsyncIterable<Uint8Array> {
  yield Buffer.alloc(bytes)
}

describe('with a wrong local clock', () => {
  /**
   * Acts as a server whose clock is 20 minutes ahead. The server accepts a request only if the time in the signature is
   * close to the server's time.
   */
  const ahead = ({ headers }: RecordedRequest): ScriptedResponse => {
    const nowMs = Date.now() + 1_200_000
    const date = new Date(nowMs).toUTCString()
    const signedMs = Date.parse(
      String(headers['x-amz-date']).replace(/(....)(..)(..T..)(..)(..)Z/, '$1-$2-$3:$4:$5Z'),
    )
    const isRight = Math.abs(signedMs - nowMs) < 60_000
    return { ...(isRight ? LISTING : refusal(403, 'RequestTimeTooSkewed')), headers: { date } }
  }

  it("the S3 store signs its requests with the server's time", async () => {
    const { server, endpoint } = await serve(ahead)
    const store = await open(endpoint)
    expect(server.asked).toHaveLength(2)
    await store.put('x', randomChunks(1))
    expect(server.asked).toHaveLength(3)
  })

  it('the S3 store reports a configuration error if the server does not send its time', async () => {
    const { endpoint } = await serve(() => ({
      ...refusal(403, 'RequestTimeTooSkewed'),
      headers: { date: 'unknown' },
    }))
    await expect(open(endpoint)).rejects.toMatchObject({
      code: 'CONFIGURATION',
      message: expect.stringContaining('the clock of this machine differs'),
    })
  })
})

describe('with a bucket in another AWS region', () => {
  it.each<[string, ScriptedResponse]>([
    ['a redirect', { ...refusal(301, 'PermanentRedirect'), headers: { 'x-amz-bucket-region': 'there' } }],
    ['a refused signature', refusal(400, 'AuthorizationHeaderMalformed', '<Region>there</Region>')],
  ])('the S3 store learns the right region from %s', async (_what, answer) => {
    const { server, endpoint } = await serve((asked) => (regionOf(asked) === 'there' ? undefined : answer))
    const store = await open(endpoint)
    await store.put('x', randomChunks(1))
    expect(server.asked.map(regionOf)).toEqual(['here', 'there', 'there'])
  })

  it("the error names the bucket's region if the retry in that region fails too", async () => {
    const { server, endpoint } = await serve(() =>
      refusal(400, 'AuthorizationHeaderMalformed', '<Region>there</Region>'),
    )
    await expect(open(endpoint)).rejects.toMatchObject({
      code: 'CONFIGURATION',
      message: expect.stringContaining('the bucket is in another region (there); set `region`'),
    })
    expect(server.asked).toHaveLength(2)
  })
})

describe('with a bucket that requires Content-MD5', () => {
  const locked = (asked: RecordedRequest): ScriptedResponse | undefined => {
    const md5 = createHash('md5').update(asked.body).digest('base64')
    if (asked.method !== 'PUT' || asked.headers['content-md5'] === md5)
      return multipartHandler(() => COMPLETE)(asked)
    return {
      status: 400,
      body: '<Error><Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP header is required</Message></Error>',
    }
  }

  it('the S3 store adds the header to all uploads once the bucket has refused an upload', async () => {
    const { server, endpoint } = await serve(locked)
    const store = await open(endpoint)
    await store.put('x', zeros(10))
    await store.put('y', zeros(10))
    expect(server.asked.map(({ method }) => method)).toEqual(['GET', 'PUT', 'PUT', 'PUT'])
  })

  it('the S3 store retries each of several concurrently refused uploads with the header', async () => {
    const { server, endpoint } = await serve(locked)
    const store = await open(endpoint)
    const sizes = [1, 2, 3, 20 * MIB]
    expect(await Promise.all(sizes.map((bytes) => store.put(`x${bytes}`, zeros(bytes))))).toEqual(sizes)
    const refused = server.asked.filter(({ method, headers }) => method === 'PUT' && !headers['content-md5'])
    expect(refused.length).toBeGreaterThan(1)
  })
})

it('the S3 store picks up renewed credentials from the shared AWS credentials file', async () => {
  vi.stubEnv('AWS_ACCESS_KEY_ID', undefined)
  const save = (id: string): void =>
    void writeAwsFile('credentials', `[default]\naws_access_key_id=${id}\naws_secret_access_key=s`)
  save('first')
  let valid = 'first'
  const { server, endpoint } = await serve((asked) =>
    accessKeyOf(asked) === valid ? undefined : refusal(400, 'ExpiredToken'),
  )
  const store = await open(endpoint)
  valid = 'second'
  await expect(store.put('x', randomChunks(1))).rejects.toMatchObject({
    code: 'PERMISSION_DENIED',
    message: expect.stringContaining('the credentials are refused (ExpiredToken)'),
  })
  save('second')
  await store.put('x', randomChunks(1))
  expect(server.asked.map(accessKeyOf)).toEqual(['first', 'first', 'first', 'second'])
})

describe('with an S3 Express One Zone bucket', () => {
  /**
   * Stores one object.
   * @returns the access key id, the security token and the S3 session token of each request
   */
  const signers = async (): Promise<unknown[]> => {
    vi.stubEnv('AWS_SESSION_TOKEN', 'of-role')
    const session = `<CreateSessionResult><Credentials><SessionToken>of-session</SessionToken><SecretAccessKey>s</SecretAccessKey><AccessKeyId>session</AccessKeyId><Expiration>${new Date(Date.now() + 300_000).toISOString()}</Expiration></Credentials></CreateSessionResult>`
    const { server, endpoint } = await serve(({ path }) =>
      path.includes('?session') ? { body: session } : undefined,
    )
    const store = await open(endpoint, { bucket: 'b--use1-az4--x-s3' })
    await store.put('x', randomChunks(1))
    for (const { headers } of server.asked)
      expect(headers.authorization).toContain('/here/s3express/aws4_request')
    return server.asked.map((asked) => [
      accessKeyOf(asked),
      asked.headers['x-amz-security-token'],
      asked.headers['x-amz-s3session-token'],
    ])
  }
  const ofRole = ['key', 'of-role', undefined]

  it('the S3 store opens a session with the token of its AWS role, and then signs with the session credentials', async () => {
    const ofSession = ['session', undefined, 'of-session']
    expect(await signers()).toEqual([ofRole, ofSession, ofSession])
  })

  it('the S3 store signs requests with the token of its AWS role if sessions are disabled', async () => {
    vi.stubEnv('AWS_S3_DISABLE_EXPRESS_SESSION_AUTH', 'true')
    expect(await signers()).toEqual([ofRole, ofRole])
  })
})

describe('a multipart upload', () => {
  const abortOfUpload = { method: 'DELETE', path: expect.stringContaining('/b/x?uploadId=u') }

  it('is aborted when a part is refused, and the refusal is reported', async () => {
    const { server, endpoint } = await serve((asked) =>
      /partNumber=2|AbortMultipart/.test(asked.path)
        ? refusal(403, 'AccessDenied')
        : multipartHandler(() => COMPLETE)(asked),
    )
    await expect((await open(endpoint)).put('x', zeros(20 * MIB))).rejects.toMatchObject({
      code: 'PERMISSION_DENIED',
    })
    expect(server.asked).toContainEqual(expect.objectContaining(abortOfUpload))
  })

  it('is aborted by its abort signal, even if the content stream hangs', async () => {
    const stop = new AbortController()
    const { server, endpoint } = await serve((asked) => {
      if (asked.method === 'PUT') stop.abort()
      return multipartHandler(() => COMPLETE)(asked)
    })
    const hanging = async function* (): AsyncIterable<Uint8Array> {
      yield* zeros(9 * MIB)
      await new Promise(() => {})
    }
    await expect((await open(endpoint)).put('x', hanging(), stop)).rejects.toMatchObject({ code: 'ABORTED' })
    expect(server.asked.at(-1)).toMatchObject(abortOfUpload)
  })

  it('reads at most two parts ahead of the server', async () => {
    let [readMib, storedMib, aheadMib] = [0, 0, 0]
    const { endpoint } = await serve((asked) => {
      aheadMib = Math.max(aheadMib, readMib - storedMib)
      if (asked.method === 'PUT') storedMib += 8
      return multipartHandler(() => COMPLETE)(asked)
    })
    const content = async function* (): AsyncIterable<Uint8Array> {
      while (readMib++ < 48) yield* zeros(MIB)
    }
    expect(await (await open(endpoint)).put('x', content())).toBe(48 * MIB)
    // The limit is two parts of 8 MiB plus one chunk of 1 MiB. The store reads that extra chunk to find out whether the
    // second part is the last.
    expect(aheadMib).toBeLessThanOrEqual(17)
  })
})

describe('the request that completes a multipart upload', () => {
  it.each<[string, ScriptedResponse]>([
    ['with status 200 and an error in the body', { ...refusal(200, 'InternalError') }],
    ['with an empty response', {}],
  ])('is retried if the server answers %s', async (_what, first) => {
    const { server, endpoint } = await serve(multipartHandler((tries) => (tries === 1 ? first : COMPLETE)))
    expect(await (await open(endpoint)).put('x', randomChunks(9 * MIB))).toBe(9 * MIB)
    expect(server.asked.map(({ method }) => method)).toEqual(['GET', 'POST', 'PUT', 'PUT', 'POST', 'POST'])
    expect(server.asked.at(-1)?.body).toContain(
      '<Part><ETag>&quot;e&quot;</ETag><PartNumber>2</PartNumber></Part>',
    )
  })

  it('counts as successful after a lost response if the object exists with the right size', async () => {
    const end = (tries: number): ScriptedResponse =>
      tries === 1 ? { status: 500 } : refusal(404, 'NoSuchUpload')
    const there = await open((await serve(multipartHandler(end))).endpoint)
    expect(await there.put('x', randomChunks(9 * MIB))).toBe(9 * MIB)
    const { server, endpoint } = await serve(multipartHandler(end, 5))
    await expect((await open(endpoint)).put('x', randomChunks(9 * MIB))).rejects.toMatchObject({
      code: 'UNAVAILABLE',
    })
    expect(server.asked.at(-1)).toMatchObject({
      method: 'DELETE',
      path: expect.stringContaining('/b/x?uploadId=u'),
    })
  })
})

it('the S3 store reads a byte range from a server that ignores ranges and sends no content length', async () => {
  const { endpoint } = await serve(({ path }) => (path.startsWith('/b/x') ? { body: 'abcdefgh' } : undefined))
  const store = await open(endpoint)
  const ranges = [{}, { from: 2 }, { from: 2, to: 5 }, { from: 8 }]
  const read = await Promise.all(ranges.map((range) => whole(store.get('x', range))))
  expect(read.map(String)).toEqual(['abcdefgh', 'cdefgh', 'cde', ''])
})

it('the S3 store reports a configuration error if the server does not speak the S3 protocol', async () => {
  const { endpoint } = await serve(() => ({ body: '<!doctype html><html><body>Welcome!</body></html>' }))
  await expect(open(endpoint)).rejects.toMatchObject({
    code: 'CONFIGURATION',
    message: expect.stringContaining('does not speak the S3 protocol; check `endpoint`'),
  })
})

it('errors of the S3 store contain neither secrets nor control characters sent by the server', async () => {
  const echo = ({ headers }: RecordedRequest): ScriptedResponse => ({
    status: 403,
    body: `<Error><Code>SignatureDoesNotMatch</Code><Message>a\n\u001b[31mb</Message><StringToSign>${headers.authorization}</StringToSign></Error>`,
  })
  const { endpoint } = await serve(echo)
  const error = await open(endpoint).then(
    () => expect.unreachable(),
    (thrown: Error) => thrown,
  )
  expect(inspect(error, { depth: null, showHidden: true })).not.toMatch(/hidden|Signature=|AWS4-HMAC/)
  expect((error.cause as Error).message).toBe('a [31mb')
})

it('the S3 store refuses an invalid AWS region name', async () => {
  const { endpoint } = await serve(() => undefined)
  await expect(open(endpoint, { region: 'no region' })).rejects.toMatchObject({
    code: 'CONFIGURATION',
    message: expect.stringContaining('check `region`'),
  })
})

describe('a connection to an S3 server', () => {
  /** Opens a store on a server that answers listings, and leaves the other requests to `listener`. */
  const openOn = async (
    listener: RequestListener,
    options: Partial<S3StoreOptions> = {},
  ): Promise<S3Store> => {
    const server = createServer((incoming, outgoing) =>
      incoming.url?.includes('list-type') ? outgoing.end(LISTING.body) : listener(incoming, outgoing),
    )
    server.on('checkContinue', listener)
    await once(server.listen(0, '127.0.0.1'), 'listening')
    closings.push(() => {
      server.closeAllConnections()
      server.close()
    })
    return open(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, options)
  }

  it('does not send a large body if the server refuses the request after its headers', async () => {
    let bytes = 0
    const store = await openOn((incoming, outgoing) => {
      incoming.on('data', (piece: Buffer) => {
        bytes += piece.length
      })
      outgoing.writeHead(403).end('no')
    })
    await expect(store.put('x', zeros(5 * MIB))).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
    expect(bytes).toBe(0)
  })

  it('sends a large body even if the server never replies with 100 Continue', async () => {
    let bytes = 0
    const store = await openOn((incoming, outgoing) => {
      void whole(incoming).then(({ length }) => {
        bytes = length
        outgoing.end()
      })
    })
    await store.put('x', zeros(5 * MIB))
    expect(bytes).toBe(5 * MIB)
  })

  it.each<[string, RequestListener]>([
    ['before the headers', () => {}],
    ['in the body', (_incoming, outgoing) => outgoing.writeHead(200, { 'content-length': 9 }).flushHeaders()],
  ])('is given up when the server stalls %s', async (_where, listener) => {
    const store = await openOn(listener, { attempts: 2, silenceTimeoutMs: 500 })
    const unavailable = { code: 'UNAVAILABLE', message: expect.stringContaining('after 2 tries') }
    await Promise.all([
      expect(whole(store.get('x'))).rejects.toMatchObject(unavailable),
      expect(store.put('x', zeros(1))).rejects.toMatchObject(unavailable),
    ])
  })

  it('does not time out while the application reads slowly', async () => {
    const store = await openOn((_incoming, outgoing) => outgoing.end(Buffer.alloc(8 * MIB)), {
      silenceTimeoutMs: 500,
    })
    let bytes = 0
    for await (const piece of store.get('x')) {
      if (bytes === 0) await sleep(1500)
      bytes += piece.length
    }
    expect(bytes).toBe(8 * MIB)
  })

  it('survives a stall of the event loop that is longer than silenceTimeoutMs', async () => {
    const stall = new Worker(
      `const { createServer } = require('node:http')
      const server = createServer((_request, response) => setTimeout(() => response.end('${LISTING.body}'), 100))
      server.listen(0, '127.0.0.1', () => require('node:worker_threads').parentPort.postMessage(server.address().port))`,
      { eval: true },
    )
    closings.push(() => stall.terminate())
    const port = await new Promise((resolve) => stall.once('message', resolve))
    const store = await open(`http://127.0.0.1:${port}`, { silenceTimeoutMs: 500 })
    const content = whole(store.get('x'))
    await sleep(50)
    // Stall right after `setImmediate`, so that the event loop runs the overdue timers before it reads the received
    // data.
    await new Promise((resolve) => setImmediate(resolve))
    const untilMs = performance.now() + 700
    while (performance.now() < untilMs) {}
    expect(String(await content)).toBe(LISTING.body)
  })
})
