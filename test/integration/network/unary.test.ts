/**
 * Tests the unary calls with a stub that @grpc/proto-loader generates from proto/cache.proto alone, as a client in any
 * other language would. Calls are made on every node, so that most calls go to a node that does not own the key.
 */

import { randomBytes } from 'node:crypto'
import {
  type Client,
  credentials,
  loadPackageDefinition,
  type Metadata,
  type ServiceClientConstructor,
  type ServiceError,
} from '@grpc/grpc-js'
import { loadSync } from '@grpc/proto-loader'
import { protoPath as healthProto } from 'grpc-health-check'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { memoryStore } from '../../../src/testing/index.ts'
import { rejectionOf } from '../../support/clients/failures.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { PATIENT } from '../../support/runner/patience.ts'

// biome-ignore lint/suspicious/noExplicitAny: replies of a stub made at run time have no static type.
type Reply = any
type Stub = Client & Record<string, (...args: unknown[]) => unknown>

const FIRST_PORT = 7570

describe('the unary gRPC API', () => {
  let cluster: NodeCluster
  let stubs: Stub[]
  let health: Stub

  beforeAll(async () => {
    cluster = await startNodeCluster(FIRST_PORT, 3, {
      regions: { small: { ttl: '1h' }, rows: { write: 'through' } },
      limits: { value: '2mb' },
    })
    const options = { longs: Number, enums: String, defaults: true, oneofs: true }
    const Cache = constructorOf(loadSync('proto/cache.proto', options), 'ringcache', 'v1', 'Cache')
    stubs = cluster.addresses.map(
      (address) => new Cache(address, credentials.createInsecure()) as unknown as Stub,
    )
    const Health = constructorOf(loadSync(healthProto, options), 'grpc', 'health', 'v1', 'Health')
    health = new Health(cluster.addresses[0] as string, credentials.createInsecure()) as unknown as Stub
  })
  afterAll(async () => {
    for (const stub of [...stubs, health]) stub.close()
    await cluster.close()
  })

  const text = (value: string): object => ({ data: Buffer.from(value), encoding: 'TEXT' })

  it('stores and returns values of every encoding through any node', async () => {
    const encodings = ['BYTES', 'MSGPACK', 'JSON', 'TEXT', 'CUSTOM', 'ENCRYPTED']
    for (const [index, encoding] of encodings.entries()) {
      for (const [writer, stub] of stubs.entries()) {
        const key = `encoding:${encoding}:${writer}`
        const data = Buffer.from([index, writer, 0, 255])
        const written = await call(stub, 'Set', { key, value: { data, encoding } })
        expect(written.applied).toBe(true)
        expect(written.version.sequence).toBeGreaterThan(0)
        for (const reader of stubs) {
          const { found, entry } = await call(reader, 'Get', { key })
          expect(found).toBe(true)
          expect(entry.value).toEqual({ data, encoding, lz4: false })
          expect(entry.version).toEqual(written.version)
          expect(entry.expiresAtMs).toBe(0)
        }
      }
    }
  })

  it('reports a missing key as not found, without an error', async () => {
    for (const stub of stubs) {
      expect(await call(stub, 'Get', { key: 'nobody' })).toMatchObject({ found: false, entry: null })
      expect(await call(stub, 'Has', { key: 'nobody' })).toEqual({ found: false })
      expect(await call(stub, 'Delete', { key: 'nobody' })).toEqual({ deleted: false })
      expect(await call(stub, 'Expire', { key: 'nobody', ttlMs: 1000 })).toEqual({ found: false })
    }
  })

  it("uses the region's default time to live unless the write specifies its own", async () => {
    const [stub] = stubs as [Stub]
    const before = Date.now()
    await call(stub, 'Set', { key: 'ttl', value: text('x'), ttlMs: 60_000 })
    await call(stub, 'Set', { region: 'small', key: 'ttl', value: text('x') })
    const after = Date.now()
    const own = (await call(stub, 'Get', { key: 'ttl' })).entry.expiresAtMs
    const regions = (await call(stub, 'Get', { region: 'small', key: 'ttl' })).entry.expiresAtMs
    expect(own - before).toBeGreaterThan(59_000)
    expect(own - after).toBeLessThan(61_000)
    expect(regions - before).toBeGreaterThan(3_590_000)
    expect(await call(stub, 'Expire', { key: 'ttl', ttlMs: 600_000 })).toEqual({ found: true })
    expect((await call(stub, 'Get', { key: 'ttl' })).entry.expiresAtMs).toBeGreaterThan(own)
  })

  it('applies conditional writes, and returns the current entry if the condition fails', async () => {
    const [a, b, c] = stubs as [Stub, Stub, Stub]
    const key = 'conditional'
    const first = await call(a, 'Set', { key, value: text('1'), condition: { absent: true } })
    expect(first.applied).toBe(true)
    const refused = await call(b, 'Set', { key, value: text('2'), condition: { absent: true } })
    expect(refused).toMatchObject({ applied: false, version: null })
    expect(refused.current.value.data.toString()).toBe('1')
    expect(refused.current.version).toEqual(first.version)
    const next = await call(c, 'Set', { key, value: text('3'), condition: { version: first.version } })
    expect(next.applied).toBe(true)
    const stale = await call(a, 'Set', { key, value: text('4'), condition: { version: first.version } })
    expect(stale.applied).toBe(false)
    const absent = await call(a, 'Set', { key: 'not there', value: text('4'), condition: { present: true } })
    expect(absent).toMatchObject({ applied: false, current: null })
  })

  it('increments a counter through any node, and refuses to increment other values', async () => {
    for (const [index, stub] of stubs.entries()) {
      expect(await call(stub, 'Increment', { key: 'counter', by: 2, initial: 10 })).toEqual({
        value: 12 + 2 * index,
      })
    }
    const [stub] = stubs as [Stub]
    expect((await call(stub, 'Get', { key: 'counter' })).entry.value.encoding).toBe('COUNTER')
    await call(stub, 'Set', { key: 'no counter', value: text('x') })
    await expect(call(stub, 'Increment', { key: 'no counter' })).rejects.toMatchObject({ code: 9 })
  })

  it('runs a batch in which each operation succeeds or fails independently', async () => {
    const operations = [
      ...Array.from({ length: 200 }, (_, index) => ({
        set: { key: `batch:${index}`, value: text(`v${index}`) },
      })),
      { get: { key: 'batch nobody' } },
      { set: { key: '', value: text('x') } },
      { set: { region: 'small', key: 'batch', value: text('x') } },
      { increment: { key: 'batch counter' } },
      { delete: { key: 'batch nobody' } },
      {},
    ]
    const { results } = await call(stubs[1] as Stub, 'Batch', { operations })
    expect(results).toHaveLength(operations.length)
    expect(results.slice(0, 200).every((result: Reply) => result.set?.applied)).toBe(true)
    expect(results[200].get.found).toBe(false)
    expect(results[201].error).toMatchObject({ code: 'INVALID_ARGUMENT', retryable: false })
    expect(results[202].set.applied).toBe(true)
    expect(results[203].increment.value).toBe(1)
    expect(results[204].delete.deleted).toBe(false)
    expect(results[205].error.code).toBe('INVALID_ARGUMENT')
    const reads = {
      operations: Array.from({ length: 200 }, (_, index) => ({ get: { key: `batch:${index}` } })),
    }
    for (const stub of stubs) {
      const read = await call(stub, 'Batch', reads)
      expect(read.results.map(({ get }: Reply) => get.entry.value.data.toString())).toEqual(
        Array.from({ length: 200 }, (_, index) => `v${index}`),
      )
    }
  })

  it('returns each key once when the pages of a scan are fetched from different nodes', async () => {
    const [a] = stubs as [Stub]
    const keys = Array.from({ length: 500 }, (_, index) => `scan:${index}`)
    await call(a, 'Batch', { operations: keys.map((key) => ({ set: { key, value: text('x') } })) })
    const seen: string[] = []
    let cursor = ''
    let pages = 0
    do {
      const page = await call(stubs[pages++ % 3] as Stub, 'Scan', { pattern: 'scan:*', cursor, limit: 50 })
      seen.push(...page.keys)
      cursor = page.cursor
    } while (cursor !== '')
    expect(pages).toBeGreaterThan(3)
    expect(seen.sort()).toEqual(keys.sort())
  })

  it('clears the keys with a prefix, or a whole region', async () => {
    const [a, b] = stubs as [Stub, Stub]
    const keys = ['x:1', 'x:2', 'y:1']
    await call(a, 'Batch', {
      region: 'small',
      operations: keys.map((key) => ({ set: { key, value: text('v') } })),
    })
    await call(b, 'Clear', { region: 'small', prefix: 'x:' })
    expect((await call(a, 'Scan', { region: 'small' })).keys).toEqual(
      expect.not.arrayContaining(['x:1', 'x:2']),
    )
    expect((await call(a, 'Has', { region: 'small', key: 'y:1' })).found).toBe(true)
    await call(b, 'Clear', { region: 'small' })
    expect((await call(a, 'Scan', { region: 'small' })).keys).toEqual([])
    expect((await call(a, 'Has', { key: 'scan:1' })).found).toBe(true)
  })

  it('refuses to delete the copy of a row, which InvalidatePattern drops', async () => {
    const [stub] = stubs as [Stub]
    await using cache = await connect({ ...PATIENT, nodes: cluster.addresses })
    await cache.region('rows', { store: memoryStore({ ada: 1 }) }).get('ada')
    const target = { region: 'rows', key: 'ada' }
    await expect.poll(async () => (await call(stub, 'Has', target)).found).toBe(true)
    const { version } = (await call(stub, 'Get', target)).entry
    await expect(call(stub, 'Delete', target)).rejects.toThrow('InvalidatePattern in gRPC')
    await expect(call(stub, 'DeleteIf', { ...target, version })).rejects.toThrow('InvalidatePattern in gRPC')
    expect(await call(stub, 'InvalidatePattern', { region: 'rows', pattern: 'ada' })).toEqual({ removed: 1 })
  })

  it('transfers a value of 1 MiB, and refuses a value above the limit with VALUE_TOO_LARGE', async () => {
    const [a, b] = stubs as [Stub, Stub]
    const data = Buffer.alloc(1024 * 1024, 7)
    await call(a, 'Set', { key: 'large', value: { data } })
    const { entry } = await call(b, 'Get', { key: 'large' })
    expect(data.equals(entry.value.data)).toBe(true)
    const failure = await failureOf(
      call(a, 'Set', { key: 'too large', value: { data: Buffer.alloc(2_500_000) } }),
    )
    expect([failure.code, trailer(failure)]).toEqual([3, 'VALUE_TOO_LARGE'])
  })

  it.for([17_000, 40_000, 500_000, 1_500_000])(
    'returns a value of %i bytes whole from every call, and again afterwards',
    async (bytes) => {
      await using cache = await connect({ ...PATIENT, nodes: cluster.addresses })
      const key = `whole:${bytes}`
      // The client compresses the second value, so that the node has to decompress it.
      for (const data of [randomBytes(bytes), Buffer.alloc(bytes, 'repeated')])
        for (const stub of stubs) {
          await cache.set(key, data)
          const gets = await Promise.all([1, 2, 3].map(() => call(stub, 'Get', { key })))
          const batch = await call(stub, 'Batch', { operations: [{ get: { key } }, { get: { key } }] })
          const refused = await call(stub, 'Set', { key, value: text('new'), condition: { absent: true } })
          const entries = [...gets, ...batch.results.map(({ get }: Reply) => get)].map(({ entry }) => entry)
          const returned = [...entries, refused.current, await call(stub, 'GetAndDelete', { key })]
          expect(returned.map(({ value }) => data.equals(value.data))).toEqual(Array(7).fill(true))
        }
    },
  )

  it('maps errors to gRPC statuses, and sends the ringcache error code in a trailer', async () => {
    const [stub] = stubs as [Stub]
    const cases: [string, object, number, string][] = [
      ['Get', { key: '' }, 3, 'INVALID_ARGUMENT'],
      ['Get', { key: 'k'.repeat(1025) }, 3, 'KEY_TOO_LARGE'],
      ['Get', { key: 'k', region: 'nowhere' }, 5, 'UNKNOWN_REGION'],
      ['Set', { key: 'k' }, 3, 'INVALID_ARGUMENT'],
      ['Set', { key: 'k', value: text('x'), ttlMs: 0 }, 3, 'INVALID_ARGUMENT'],
      ['Set', { key: 'k', value: text('x'), ttlMs: -5 }, 3, 'INVALID_ARGUMENT'],
      ['Set', { key: 'k', value: text('x'), ttlMs: Number.NaN }, 3, 'INVALID_ARGUMENT'],
      ['Set', { key: 'k', value: text('x'), ttlMs: 1e18 }, 3, 'INVALID_ARGUMENT'],
      ['Set', { key: 'k', value: { data: Buffer.alloc(8), encoding: 'COUNTER' } }, 3, 'INVALID_ARGUMENT'],
      ['Scan', { cursor: 'nonsense' }, 3, 'INVALID_ARGUMENT'],
    ]
    for (const [method, request, status, code] of cases) {
      const failure = await failureOf(call(stub, method, request))
      expect([method, request, failure.code, trailer(failure)]).toEqual([method, request, status, code])
    }
  })

  it('fails a call whose deadline has passed with DEADLINE_EXCEEDED', async () => {
    const failure = await failureOf(call(stubs[0] as Stub, 'Get', { key: 'x' }, Date.now() - 1000))
    expect(failure.code).toBe(4)
  })

  it('returns statistics that cover all nodes and count the writes', async () => {
    const { json } = await call(stubs[2] as Stub, 'Stats', {})
    const stats = JSON.parse(json)
    expect(stats.nodes).toHaveLength(3)
    expect(stats.sets).toBeGreaterThan(0)
  })

  it('reports its health in the standard way, through grpc.health.v1', async () => {
    expect(await call(health, 'Check', {})).toEqual({ status: 'SERVING' })
    expect(await call(health, 'Check', { service: 'ringcache.v1.Cache' })).toEqual({ status: 'SERVING' })
    expect(await call(health, 'Check', { service: 'ringcache.replicas' })).toEqual({ status: 'SERVING' })
    expect((await failureOf(call(health, 'Check', { service: 'nonsense' }))).code).toBe(5)
  })

  it('describes its services through gRPC reflection', async () => {
    const reflection = loadSync(
      'node_modules/@grpc/reflection/build/proto/grpc/reflection/v1/reflection.proto',
      {
        oneofs: true,
      },
    )
    const Reflection = constructorOf(reflection, 'grpc', 'reflection', 'v1', 'ServerReflection')
    const stub = new Reflection(
      cluster.addresses[0] as string,
      credentials.createInsecure(),
    ) as unknown as Stub
    const stream = (
      stub['ServerReflectionInfo'] as () => import('@grpc/grpc-js').ClientDuplexStream<object, Reply>
    )()
    const answers: Reply[] = []
    const done = new Promise((resolve) =>
      stream.on('data', (answer) => answers.push(answer)).on('end', resolve),
    )
    stream.write({ listServices: '' })
    stream.write({ fileContainingSymbol: 'ringcache.v1.Cache' })
    stream.end()
    await done
    const names = answers[0].listServicesResponse.service.map(({ name }: Reply) => name)
    expect(names).toEqual(expect.arrayContaining(['ringcache.v1.Cache', 'grpc.health.v1.Health']))
    const [file] = answers[1].fileDescriptorResponse.fileDescriptorProto
    expect(file.toString('latin1')).toContain('IncrementRequest')
    stub.close()
  })
})

function constructorOf(definition: ReturnType<typeof loadSync>, ...path: string[]): ServiceClientConstructor {
  let at: Reply = loadPackageDefinition(definition)
  for (const name of path) at = at[name]
  return at
}

function call(
  stub: Stub,
  method: string,
  request: object,
  deadline = Date.now() + PATIENT.timeout,
): Promise<Reply> {
  return new Promise((resolve, reject) => {
    const rpc = stub[method] as (...args: unknown[]) => void
    rpc.call(stub, request, { deadline }, (error: ServiceError | null, reply: Reply) => {
      if (error === null) resolve(reply)
      else reject(error)
    })
  })
}

function failureOf(promise: Promise<unknown>): Promise<ServiceError> {
  return rejectionOf(promise) as Promise<ServiceError>
}

function trailer(error: { readonly metadata: Metadata }): unknown {
  return error.metadata.get('ringcache-code')[0]
}
