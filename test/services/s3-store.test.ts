/** Tests `S3Store` against a real S3 server over HTTP, both directly and through a proxy that injects faults. */

import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { S3Store, type S3StoreOptions } from '../../src/adapters/backup/s3-store.ts'
import { backupStoreContract, randomChunks, whole } from '../contract/backup-store.contract.ts'
import { isolateAws, routeAwsTo } from '../support/backup/aws-environment.ts'
import {
  BUCKET,
  FaultyS3,
  S3_KEY,
  S3_SECRET,
  type S3Fault,
  type S3Server,
  s3ServerInstalled,
  startS3Server,
} from '../support/backup/s3-server.ts'

const MIB = 1024 * 1024

describe.skipIf(!s3ServerInstalled)('a backup store in an S3 bucket', () => {
  let server: S3Server
  let prefixes = 0
  const closings: (() => Promise<void>)[] = []

  const credentials = (key: string | undefined, secret: string | undefined): void => {
    isolateAws(key, secret)
    routeAwsTo(server.endpoint)
  }
  const open = async (options: Partial<S3StoreOptions> = {}): Promise<S3Store> => {
    const store = await S3Store.open({
      bucket: BUCKET,
      prefix: `run-${prefixes++}`,
      endpoint: server.endpoint,
      ...options,
    })
    closings.push(() => store.close())
    return store
  }
  /** Opens a store whose requests pass through a proxy, which injects the faults that `faultOf` chooses. */
  const openFaulty = async (
    faultOf: (method: string, number: number, path: string) => S3Fault,
    options: Partial<S3StoreOptions> = {},
  ): Promise<{ store: S3Store; proxy: FaultyS3 }> => {
    let armed = false
    const proxy = new FaultyS3(server.endpoint, (method, number, path) =>
      armed ? faultOf(method, number, path) : 'none',
    )
    const endpoint = await proxy.listen()
    closings.push(() => proxy.close())
    const store = await open({ endpoint, ...options })
    armed = true
    proxy.requests = 0
    return { store, proxy }
  }

  beforeAll(async () => {
    server = await startS3Server()
  })
  beforeEach(() => credentials(S3_KEY, S3_SECRET))
  afterEach(async () => {
    for (const close of closings.splice(0).reverse()) await close()
  })
  afterAll(() => server?.stop())

  backupStoreContract(() => open())

  it('lists many objects page by page, and removes them at once', async () => {
    const store = await open({ pageSize: 40 })
    const names = Array.from({ length: 100 }, (_, i) => `many-${String(i).padStart(3, '0')}`)
    await Promise.all(names.map((name) => store.put(name, randomChunks(1))))
    const list = async (): Promise<string[]> => {
      const found: string[] = []
      for await (const { name } of store.list('many-')) found.push(name)
      return found.sort()
    }
    expect(await list()).toEqual(names)
    await store.delete(names)
    expect(await list()).toEqual([])
  })

  it('sends CRC-32 checksums with uploads if no custom `endpoint` is set', async () => {
    const store = await S3Store.open({ bucket: BUCKET, prefix: 'crc' })
    closings.push(() => store.close())
    for (const bytes of [10, 5 * MIB, 10 * MIB, 17 * MIB]) {
      expect(await store.put('x', randomChunks(bytes))).toBe(bytes)
      expect((await whole(store.get('x'))).equals(await whole(randomChunks(bytes)))).toBe(true)
    }
    await store.delete(['x'])
    await expect(whole(store.get('x'))).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
  })

  it('keeps objects of the same name apart under different prefixes', async () => {
    const [a, b] = [await open({ prefix: 'a' }), await open({ prefix: 'a/b/' })]
    await a.put('x', randomChunks(1))
    await b.put('x', randomChunks(2))
    const found: string[] = []
    for await (const { name } of a.list('')) found.push(name)
    expect(found.sort()).toEqual(['b/x', 'x'])
  })

  it.each(['error-500', 'slow-down-503', 'cut'] as const)(
    'succeeds although some requests fail with the fault %s',
    async (fault) => {
      const { store, proxy } = await openFaulty((_method, number) => (number % 3 === 1 ? fault : 'none'))
      const bytes = 17 * MIB
      await store.put('x', randomChunks(bytes, 3))
      const [kept, given] = await Promise.all([whole(store.get('x')), whole(randomChunks(bytes, 3))])
      expect(kept.equals(given)).toBe(true)
      expect(proxy.requests).toBeGreaterThan(6)
    },
  )

  it('resumes an interrupted download', async () => {
    let cuts = 0
    const { store } = await openFaulty((method) => (method === 'GET' && cuts++ < 4 ? 'cut-answer' : 'none'))
    const bytes = 4 * MIB
    await store.put('x', randomChunks(bytes, 5))
    cuts = 0
    const [kept, given] = await Promise.all([whole(store.get('x')), whole(randomChunks(bytes, 5))])
    expect(cuts).toBe(5)
    expect(kept.equals(given)).toBe(true)
  })

  it.each(['error-500', 'cut'] as const)(
    'gives up if every request fails with the fault %s',
    async (fault) => {
      const { store, proxy } = await openFaulty(() => fault, { attempts: 3 })
      await expect(store.put('x', randomChunks(1))).rejects.toMatchObject({
        code: 'UNAVAILABLE',
        retryable: true,
        message: expect.stringContaining('after 3 tries'),
      })
      expect(proxy.requests).toBe(3)
      await expect(whole(store.get('x'))).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    },
  )

  it('gives up on a server that never answers', async () => {
    const { store } = await openFaulty(() => 'hang', { attempts: 2, silenceTimeoutMs: 300 })
    await expect(store.put('x', randomChunks(1))).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  })

  it('gives up on a server that is not running', async () => {
    const gone = await startS3Server()
    await gone.stop()
    await expect(open({ endpoint: gone.endpoint, attempts: 2 })).rejects.toMatchObject({
      code: 'UNAVAILABLE',
    })
  })

  it('reports a missing bucket', async () => {
    await expect(open({ bucket: 'elsewhere' })).rejects.toMatchObject({
      code: 'CONFIGURATION',
      message: expect.stringContaining('there is no bucket elsewhere'),
    })
  })

  it('fails to open with a clear error if the credentials are wrong', async () => {
    // Expect CONFIGURATION here, because this S3 server uses a non-standard error code for an unknown user.
    credentials('SOMEBODY', S3_SECRET)
    await expect(open()).rejects.toMatchObject({
      code: 'CONFIGURATION',
      message: expect.stringContaining('No user exists'),
    })
    credentials(S3_KEY, 'wrong')
    await expect(open()).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
  })

  it('names the environment variable to set if the credentials are missing', async () => {
    credentials(undefined, undefined)
    await expect(open()).rejects.toMatchObject({
      code: 'CONFIGURATION',
      message: expect.stringContaining('AWS_ACCESS_KEY_ID'),
    })
  })
})
