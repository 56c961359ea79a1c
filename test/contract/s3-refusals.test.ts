/** Backups in buckets whose servers refuse a request at first, or answer it late, twice or not as asked. */

import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { HttpSender } from '../../src/adapters/backup/s3/http-sender.ts'
import { S3Store, type S3StoreOptions } from '../../src/adapters/backup/s3-store.ts'
import { PATIENT } from '../support/patience.ts'
import { type Asked, type Scripted, ScriptedHttp } from '../support/scripted-http.ts'
import { isFull } from '../support/test-size.ts'
import { pieces, whole } from './backup-store.contract.ts'

const MIB = 1024 * 1024
const closings: (() => unknown)[] = []
let home: string

beforeEach(() => {
  home = mkdtempSync(join(tmpdir(), 'ringcache-home-'))
  mkdirSync(join(home, '.aws'))
  closings.push(() => rmSync(home, { recursive: true }))
  for (const name of Object.keys(process.env)) if (name.startsWith('AWS_')) vi.stubEnv(name, undefined)
  vi.stubEnv('HOME', home)
  vi.stubEnv('AWS_ACCESS_KEY_ID', 'key')
  vi.stubEnv('AWS_SECRET_ACCESS_KEY', 'hidden')
  vi.stubEnv('AWS_EC2_METADATA_DISABLED', 'true')
})
afterEach(async () => {
  for (const close of closings.splice(0).reverse()) await close()
  vi.unstubAllEnvs()
})

const LISTING = { body: '<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>' }

function refusal(status: number, code: string, more = ''): Scripted {
  return { status, body: `<Error><Code>${code}</Code><Message>as asked</Message>${more}</Error>` }
}

async function serve(
  answer: (asked: Asked) => Scripted | undefined,
): Promise<{ server: ScriptedHttp; endpoint: string }> {
  const server = new ScriptedHttp(
    (asked) => answer(asked) ?? (asked.path.includes('list-type') ? LISTING : {}),
  )
  closings.push(() => server.close())
  return { server, endpoint: await server.listen() }
}

async function open(endpoint: string, options: Partial<S3StoreOptions> = {}): Promise<S3Store> {
  const store = await S3Store.open({ bucket: 'b', endpoint, region: 'here', attempts: 3, ...options })
  closings.push(() => store.close())
  return store
}

const regionOf = ({ headers }: Asked): string | undefined => headers.authorization?.split('/')[2]
const userOf = ({ headers }: Asked): string | undefined =>
  /Credential=([^/]+)/.exec(headers.authorization ?? '')?.[1]

describe('a clock that is wrong', () => {
  /** Takes signatures of its own time only, and is ahead by 20 minutes. */
  const ahead = ({ headers }: Asked): Scripted => {
    const nowMs = Date.now() + 1_200_000
    const date = new Date(nowMs).toUTCString()
    const signedMs = Date.parse(
      String(headers['x-amz-date']).replace(/(....)(..)(..T..)(..)(..)Z/, '$1-$2-$3:$4:$5Z'),
    )
    const isRight = Math.abs(signedMs - nowMs) < 60_000
    return { ...(isRight ? LISTING : refusal(403, 'RequestTimeTooSkewed')), headers: { date } }
  }

  it("does no harm: requests are signed with the server's time", async () => {
    const { server, endpoint } = await serve(ahead)
    const store = await open(endpoint)
    expect(server.asked).toHaveLength(2)
    await store.put('x', pieces(1))
    expect(server.asked).toHaveLength(3)
  })

  it('is named if the server says no time', async () => {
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

describe('a bucket in another region', () => {
  it.each<[string, Scripted]>([
    ['a redirect', { ...refusal(301, 'PermanentRedirect'), headers: { 'x-amz-bucket-region': 'there' } }],
    ['a refused signature', refusal(400, 'AuthorizationHeaderMalformed', '<Region>there</Region>')],
  ])('is found through %s', async (_what, answer) => {
    const { server, endpoint } = await serve((asked) => (regionOf(asked) === 'there' ? undefined : answer))
    const store = await open(endpoint)
    await store.put('x', pieces(1))
    expect(server.asked.map(regionOf)).toEqual(['here', 'there', 'there'])
  })

  it('is named if that does not help', async () => {
    const { server, endpoint } = await serve(() =>
      refusal(400, 'AuthorizationHeaderMalformed', '<Region>there</Region>'),
    )
    await expect(open(endpoint)).rejects.toMatchObject({
      code: 'CONFIGURATION',
      message: expect.stringContaining('the bucket lies in another region (there); set `region`'),
    })
    expect(server.asked).toHaveLength(2)
  })
})

it('sends Content-MD5 to a bucket that asks for it', async () => {
  const { server, endpoint } = await serve(({ method, headers, body }) => {
    const md5 = createHash('md5').update(body).digest('base64')
    if (method !== 'PUT' || headers['content-md5'] === md5) return undefined
    return {
      status: 400,
      body: '<Error><Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP header is required</Message></Error>',
    }
  })
  const store = await open(endpoint)
  await store.put('x', pieces(10))
  await store.put('y', pieces(10))
  expect(server.asked.map(({ method }) => method)).toEqual(['GET', 'PUT', 'PUT', 'PUT'])
})

it('takes up credentials that were renewed in the shared files', async () => {
  vi.stubEnv('AWS_ACCESS_KEY_ID', undefined)
  const save = (id: string): void =>
    writeFileSync(
      join(home, '.aws/credentials'),
      `[default]\naws_access_key_id=${id}\naws_secret_access_key=s`,
    )
  save('first')
  let valid = 'first'
  const { server, endpoint } = await serve((asked) =>
    userOf(asked) === valid ? undefined : refusal(400, 'ExpiredToken'),
  )
  const store = await open(endpoint)
  valid = 'second'
  await expect(store.put('x', pieces(1))).rejects.toMatchObject({
    code: 'PERMISSION_DENIED',
    message: expect.stringContaining('the credentials are refused (ExpiredToken)'),
  })
  save('second')
  await store.put('x', pieces(1))
  expect(server.asked.map(userOf)).toEqual(['first', 'first', 'first', 'second'])
})

it('opens a session for a bucket of S3 Express One Zone', async () => {
  const session = `<CreateSessionResult><Credentials><SessionToken>of-session</SessionToken><SecretAccessKey>s</SecretAccessKey><AccessKeyId>session</AccessKeyId><Expiration>${new Date(Date.now() + 300_000).toISOString()}</Expiration></Credentials></CreateSessionResult>`
  const { server, endpoint } = await serve(({ path }) =>
    path.endsWith('?session') ? { body: session } : undefined,
  )
  const store = await open(endpoint, { bucket: 'b--use1-az4--x-s3' })
  await store.put('x', pieces(1))
  expect(server.asked.map((asked) => [userOf(asked), asked.headers['x-amz-s3session-token']])).toEqual([
    ['key', undefined],
    ['session', 'of-session'],
    ['session', 'of-session'],
  ])
  for (const { headers } of server.asked)
    expect(headers.authorization).toContain('/here/s3express/aws4_request')
})

describe('the end of an upload in parts', () => {
  const parts = (end: (tries: number) => Scripted, length = 9 * MIB) => {
    let tries = 0
    return ({ method, path }: Asked): Scripted | undefined => {
      if (path.endsWith('?uploads'))
        return {
          body: '<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>',
        }
      if (method === 'HEAD') return { headers: { 'content-length': String(length) } }
      if (method === 'POST') return end(++tries)
      return method === 'PUT' ? { headers: { etag: '"e"' } } : undefined
    }
  }
  const complete = {
    body: '\n <CompleteMultipartUploadResult><ETag>"e-2"</ETag></CompleteMultipartUploadResult>',
  }

  it.each<[string, Scripted]>([
    ['with an error after its success', { ...refusal(200, 'InternalError') }],
    ['with nothing', {}],
  ])('that is answered %s is tried again', async (_what, first) => {
    const { server, endpoint } = await serve(parts((tries) => (tries === 1 ? first : complete)))
    expect(await (await open(endpoint)).put('x', pieces(9 * MIB))).toBe(9 * MIB)
    expect(server.asked.map(({ method }) => method)).toEqual(['GET', 'POST', 'PUT', 'PUT', 'POST', 'POST'])
    expect(server.asked.at(-1)?.body).toContain('<Part><PartNumber>2</PartNumber><ETag>"e"</ETag></Part>')
  })

  it('that succeeded without an answer counts, if the object is there', async () => {
    const end = (tries: number): Scripted => (tries === 1 ? { status: 500 } : refusal(404, 'NoSuchUpload'))
    const there = await open((await serve(parts(end))).endpoint)
    expect(await there.put('x', pieces(9 * MIB))).toBe(9 * MIB)
    const { server, endpoint } = await serve(parts(end, 5))
    await expect((await open(endpoint)).put('x', pieces(9 * MIB))).rejects.toMatchObject({
      code: 'UNAVAILABLE',
    })
    expect(server.asked.at(-1)).toMatchObject({ method: 'DELETE', path: '/b/x?uploadId=u' })
  })
})

it('reads a range from a server that sends whole objects, and not their length', async () => {
  const { endpoint } = await serve(({ path }) => (path === '/b/x' ? { body: 'abcdefgh' } : undefined))
  const store = await open(endpoint)
  const ranges = [{}, { from: 2 }, { from: 2, to: 5 }, { from: 8 }]
  const read = await Promise.all(ranges.map((range) => whole(store.get('x', range))))
  expect(read.map(String)).toEqual(['abcdefgh', 'cdefgh', 'cde', ''])
})

it('says that the server is none of S3', async () => {
  const { endpoint } = await serve(() => ({ body: '<!doctype html><html><body>Welcome!</body></html>' }))
  await expect(open(endpoint)).rejects.toMatchObject({
    code: 'CONFIGURATION',
    message: expect.stringContaining('the answer is not one of S3; set `endpoint`'),
  })
})

it('tells no secrets and no markup of the server in errors', async () => {
  const echo = ({ headers }: Asked): Scripted => ({
    status: 403,
    body: `<Error><Code>SignatureDoesNotMatch</Code><Message>a\n\u001b[31mb</Message><StringToSign>${headers.authorization}</StringToSign></Error>`,
  })
  const { endpoint } = await serve(echo)
  const error = await open(endpoint).then(
    () => expect.unreachable(),
    (thrown: Error) => thrown,
  )
  const { message, stack, cause } = error
  const text = JSON.stringify([message, stack, cause, (cause as Error).message, (cause as Error).stack])
  expect(text).not.toMatch(/hidden|Signature=|AWS4-HMAC/)
  expect((cause as Error).message).toBe('a [31mb')
})

describe('a connection', () => {
  const senderFor = (
    connectMs: number = PATIENT.timeout,
    silenceMs: number = PATIENT.timeout,
  ): HttpSender => {
    const sender = new HttpSender(connectMs, silenceMs)
    closings.push(() => sender.close())
    return sender
  }
  const listen = async (server: ReturnType<typeof createServer>): Promise<string> => {
    server.listen(0, '127.0.0.1')
    await once(server, 'listening')
    closings.push(() => {
      server.closeAllConnections()
      server.close()
    })
    return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  }
  const large = (origin: string) =>
    ({
      method: 'PUT',
      origin,
      path: '/',
      headers: {},
      body: [Buffer.alloc(4 * MIB), Buffer.alloc(4 * MIB)],
    }) as const

  it('carries no large body that the server refuses beforehand', async () => {
    let bytes = 0
    const server = createServer()
    server.on('checkContinue', (incoming, outgoing) => {
      incoming.on('data', (piece: Buffer) => {
        bytes += piece.length
      })
      outgoing.writeHead(403).end('no')
    })
    const answer = await senderFor().send(large(await listen(server)))
    expect([answer.status, (await whole(answer.body)).toString(), bytes]).toEqual([403, 'no', 0])
  })

  it('carries a large body though the server never asks for it', async () => {
    const server = createServer()
    server.on('checkContinue', (incoming, outgoing) => {
      void whole(incoming).then(({ length }) => outgoing.end(String(length)))
    })
    const answer = await senderFor().send(large(await listen(server)))
    expect((await whole(answer.body)).toString()).toBe(String(8 * MIB))
  })

  it.runIf(isFull)('waits for a slow reader, and not for a silent server', async () => {
    const server = createServer(({ url }, outgoing) => {
      outgoing.write(Buffer.alloc(8 * MIB))
      if (url === '/whole') outgoing.end()
    })
    const origin = await listen(server)
    const { send } = senderFor(PATIENT.timeout, 500)
    const readSlowly = async (path: string): Promise<number> => {
      const { body } = await send({ method: 'GET', origin, path, headers: {} })
      let bytes = 0
      for await (const piece of body) {
        if (bytes === 0) await sleep(1500)
        bytes += (piece as Buffer).length
      }
      return bytes
    }
    expect(await readSlowly('/whole')).toBe(8 * MIB)
    await expect(readSlowly('/silent')).rejects.toThrow('no answer for 500 ms')
  })

  it.runIf(isFull)('survives a stall of the process that is longer than the limit', async () => {
    const stall = new Worker(
      `const { createServer } = require('node:http')
      const server = createServer((_request, response) => setTimeout(() => response.end('late'), 100))
      server.listen(0, '127.0.0.1', () => require('node:worker_threads').parentPort.postMessage(server.address().port))`,
      { eval: true },
    )
    closings.push(() => stall.terminate())
    const port = await new Promise((resolve) => stall.once('message', resolve))
    const { send } = senderFor(PATIENT.timeout, 500)
    const answer = send({ method: 'GET', origin: `http://127.0.0.1:${port}`, path: '/', headers: {} })
    await sleep(50)
    // What stalls here is followed by timers, not by what was received.
    await new Promise((resolve) => setImmediate(resolve))
    const untilMs = performance.now() + 700
    while (performance.now() < untilMs) {}
    expect((await answer).status).toBe(200)
  })
})
