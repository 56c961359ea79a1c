/** Tests that the examples in the guide run, pass the type check, and do what the surrounding text says. */

import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { parse, stringify } from 'yaml'
import { parseClusterConfig } from '../../../src/config/load.ts'
import type { Cache, Lock, Subscription, Watch } from '../../../src/index.ts'
import { createTestCluster } from '../../../src/testing/index.ts'
import { isFull } from '../../support/runner/test-size.ts'
import { type Example, examples, GUIDE, openCache, run } from './guide-examples.ts'

interface User {
  id: number
  name: string
}

interface Application {
  cache: Cache
  findUser(id: number): Promise<User>
  renameUser(id: number, name: string): Promise<void>
}

interface Account {
  read(token: bigint): number
  write(token: bigint, cents: number): void
}

/**
 * The TypeScript examples that this file runs. The integration examples run in test/packages, with the libraries that
 * they need, and the warming examples run in test/cluster/warming.
 */
const EXAMPLES = examples('ts').filter(
  ({ name, code }) =>
    !/(from|driver:) 'ringcache\/(?!testing|avro)/.test(code) && !name.startsWith('warming: '),
)

/** Type declarations for the names that the examples use without declaring them. */
const DECLARATIONS = `
  interface User { id: number; name: string }
  declare const connect: typeof import('ringcache').connect
  declare const cache: import('ringcache').Cache
  declare const db: {
    findUser(id: number): Promise<User>
    findUsers(ids: number[]): Promise<User[]>
    findTeamMembers(teamId: number): Promise<User[]>
    updateUser(id: number, changes: Partial<User>): Promise<void>
  }
  declare const files: string[]
  declare const identityProvider: { getAccessToken(): Promise<string> }
  declare function importFile(file: string): Promise<void>
  declare function buildReport(signal: AbortSignal): Promise<string>`

function createStubs() {
  const names = new Map([
    [1, 'Ada'],
    [2, 'Grace'],
  ])
  const user = (id: number) => ({ id, name: names.get(id) })
  return {
    db: {
      findUser: vi.fn(async (id: number) => user(id)),
      findUsers: vi.fn(async (ids: number[]) => ids.map(user)),
      findTeamMembers: async () => [1, 2].map(user),
      updateUser: async (id: number, { name }: User) => void names.set(id, name),
    },
    console: { log: vi.fn(), info: vi.fn(), warn: vi.fn() },
    fetch: async () => Response.json({ price: 5, maxAge: 60, shop: 3 }),
    files: ['a', 'b'],
    importFile: async () => {},
    buildReport: async () => 'report',
  }
}

function findExample(name: string, language = 'ts'): Example {
  const example = examples(language).find((one) => one.name.endsWith(`: ${name}`))
  if (example === undefined) throw new Error(`the guide has no example "${name}"`)
  return example
}

async function isFree(cache: Cache, key: string): Promise<boolean> {
  const lock = await cache.tryLock(key)
  await lock?.release()
  return lock !== undefined
}

afterEach(() => void vi.unstubAllEnvs())

describe('every example in the guide', () => {
  // Examples with `accessControl` are skipped, because they need a cluster with credentials.
  // test/integration/security/access.test.ts covers that feature.
  it.for(EXAMPLES.filter(({ code }) => !code.includes('accessControl')))('runs: $name', async (example) => {
    vi.stubEnv('RINGCACHE_ENCRYPTION_KEYS', `2026-01:${randomBytes(32).toString('base64')}`)
    const given = createStubs()
    // The examples about testing start their own server, and send real requests to it.
    await run(example, example.name.startsWith('testing: ') ? { ...given, fetch } : given)
    expect(given.console.warn).not.toHaveBeenCalled()
  })

  it.runIf(isFull)('has correct types', async () => {
    const { default: ts } = await import('typescript6')
    const files = new Map(EXAMPLES.map(({ name, code }) => [join(GUIDE, `${name}.ts`), `${code}\nexport {}`]))
    files.set(join(GUIDE, 'declarations.d.ts'), DECLARATIONS)
    const root = join(GUIDE, '../..')
    const { config } = ts.readConfigFile(join(root, 'tsconfig.json'), ts.sys.readFile)
    config.compilerOptions.paths['ringcache/testing'] = ['./src/testing/index.ts']
    config.compilerOptions.paths['ringcache/avro'] = ['./src/integrations/avro.ts']
    const { options } = ts.convertCompilerOptionsFromJson(config.compilerOptions, root)
    Object.assign(options, { noUnusedLocals: false, isolatedDeclarations: false, pathsBasePath: root })
    const host = ts.createCompilerHost(options)
    host.readFile = (path) => files.get(join(path)) ?? ts.sys.readFile(path)
    const program = ts.createProgram([...files.keys()], options, host)
    const problems = [...files.keys()].flatMap((path) =>
      program
        .getSemanticDiagnostics(program.getSourceFile(path))
        .map((one) => ts.formatDiagnostic(one, host)),
    )
    expect(problems).toEqual([])
  })

  it.for(examples('yaml'))('is valid in cluster.yaml: $name', ({ code }) => {
    const base = { nodes: [{ id: 'a', address: '127.0.0.1:7401' }], tls: { clients: 'certificate-or-token' } }
    expect(() => parseClusterConfig(stringify({ ...base, ...parse(code) }), 'cluster.yaml')).not.toThrow()
  })
})

describe('a loading example in the guide', () => {
  it('queries the database once, and again after the user is renamed', async () => {
    const given = createStubs()
    const app = await run<Application>(findExample('Loading and invalidating 1'), given)
    expect([await app.findUser(1), await app.findUser(1)]).toEqual(Array(2).fill({ id: 1, name: 'Ada' }))
    expect(given.db.findUser).toHaveBeenCalledTimes(1)
    await app.renameUser(1, 'Edsger')
    expect(await app.findUser(1)).toEqual({ id: 1, name: 'Edsger' })
  })

  it('stores a value with the options that its loader sets', async () => {
    const { cache, price } = await run<{ cache: Cache; price: number }>(
      findExample('Controlling the load 1'),
      createStubs(),
    )
    expect(price).toBe(5)
    expect(await cache.getEntry('price:7')).toMatchObject({ value: 5, tags: ['shop:3'] })
  })

  it('loads many keys with one query, after which a wrapped function gets cache hits', async () => {
    const given = { ...createStubs(), cache: await openCache() }
    const { users } = await run<{ users: User[] }>(
      findExample('Loading many keys and wrapping functions 1'),
      given,
    )
    expect(users.map(({ name }) => name)).toEqual(['Ada', 'Grace'])
    expect(given.db.findUsers).toHaveBeenCalledExactlyOnceWith([1, 2])
    await run(findExample('Loading many keys and wrapping functions 2'), given)
    expect(given.db.findUser).not.toHaveBeenCalled()
  })

  it('configures a coherent region', () => {
    const nodes = "nodes: [{ id: a, address: '127.0.0.1:7401' }]\n"
    const { regions } = parseClusterConfig(
      nodes + findExample('Coherent regions 1', 'yaml').code,
      'cluster.yaml',
    )
    expect(regions).toContainEqual(expect.objectContaining({ name: 'accounts', coherent: true }))
  })

  it('keeps working while the cluster is down', async () => {
    const cluster = await createTestCluster({ nodes: 1 })
    const given = { ...createStubs(), connect: () => cluster.run(cluster.connect()) }
    const app = await run<Application>(findExample('Running without the cache 1'), given)
    await cluster.run(app.findUser(1))
    expect(await cluster.run(app.findUser(1))).toEqual({ id: 1, name: 'Ada' })
    expect(given.db.findUser).toHaveBeenCalledTimes(1)
    await cluster.run(app.renameUser(1, 'Grace'))
    expect(await cluster.run(app.findUser(1))).toEqual({ id: 1, name: 'Grace' })
    expect(given.console.warn).not.toHaveBeenCalled()

    for (const node of cluster.nodes) cluster.killNode(node)
    await cluster.run(app.renameUser(1, 'Edsger'))
    expect(await cluster.run(app.findUser(1))).toEqual({ id: 1, name: 'Edsger' })
    expect(given.console.warn).toHaveBeenCalledWith(expect.stringContaining('cache: '))
    cluster.close()
  })
})

describe('the locks in the examples of the guide', () => {
  it('are held during the work and released afterwards', async () => {
    const cache = await openCache()
    const buildReport = () => isFree(cache, 'report:today')
    expect(await run(findExample('Locks 1'), { cache, buildReport })).toMatchObject({ report: false })

    const importFile = vi.fn(async () => expect(await isFree(cache, 'import')).toBe(false))
    const { cleanup } = await run<{ cleanup: Lock }>(findExample('Locks 2'), {
      ...createStubs(),
      cache,
      importFile,
    })
    expect(importFile.mock.calls).toEqual([['a'], ['b']])
    expect(typeof cleanup.fencingToken).toBe('bigint')
    for (const key of ['report:today', 'import', 'cleanup']) expect(await isFree(cache, key)).toBe(true)
  })

  it("reject a former holder's write by its fencing token, once the next holder has read the data", async () => {
    const { cache, account } = await run<{ cache: Cache; account: Account }>(
      findExample('Fencing tokens 1'),
      {},
    )
    expect(await isFree(cache, 'account:7')).toBe(true)
    const former = await cache.lock('account:7')
    const cents = account.read(former.fencingToken)
    await former.release()
    const next = await cache.lock('account:7')
    expect(account.read(next.fencingToken)).toBe(cents)
    expect(() => account.write(former.fencingToken, cents + 1)).toThrow('another process has the lock')
    account.write(next.fencingToken, cents + 1)
    expect(account.read(next.fencingToken)).toBe(101)
  })
})

it('the scheduled job in the guide runs once for early, waiting and late processes, and again after a failure', async () => {
  type Scheduled = { runOnce(run: string, job: () => Promise<unknown>): Promise<void> }
  const cluster = await createTestCluster()
  const start = async (host: string): Promise<Scheduled> => {
    const given = { ...createStubs(), cache: await cluster.connect({}, host) }
    const { code, name } = findExample('A scheduled job that runs once 1')
    return run<Scheduled>({ name, code: code.replace(/^await .*$/m, '') }, given)
  }
  const processes = [await start('a'), await start('b'), await start('c')]
  const runEverywhere = (name: string, job: () => Promise<unknown>) =>
    cluster.run(Promise.allSettled(processes.map(({ runOnce }) => runOnce(name, job))))

  // The longer job makes the other processes give up waiting for the lock.
  for (const durationMs of [100, 25_000]) {
    const job = vi.fn(() => new Promise<void>((resolve) => cluster.time.after(durationMs, resolve)))
    const early = await runEverywhere(`run:${durationMs}`, job)
    const late = await runEverywhere(`run:${durationMs}`, job)
    expect([...early, ...late].filter(({ status }) => status === 'rejected')).toEqual([])
    expect(job).toHaveBeenCalledTimes(1)
  }

  const failsOnce = vi.fn(async () => {}).mockRejectedValueOnce(new Error('the database is down'))
  await runEverywhere('run:failing', failsOnce)
  expect(failsOnce).toHaveBeenCalledTimes(2)
  cluster.close()
})

describe('the messages in the examples of the guide', () => {
  it('are received by a handler, a for await loop and a watch', async () => {
    const given = { ...createStubs(), cache: await openCache() }
    const { orders } = await run<{ orders: Subscription }>(findExample('Messages 1'), given)
    const { news } = await run<{ news: Subscription }>(findExample('Messages 2'), given)
    const { resumed } = await run<{ resumed: Watch<string> }>(findExample('Watching entries 1'), given)
    expect(given.console.log.mock.calls).toEqual([
      ['orders', { id: 7, total: 25 }],
      ['news:sport', 'kick-off'],
      ['session:1', 'Ada'],
    ])
    expect([orders.closed, news.closed, resumed.closed]).toEqual([true, true, false])
    await given.cache.close()
    expect(resumed.closed).toBe(true)
  })

  it('keep local state up to date until the client closes', async () => {
    type Variables = { cache: Cache; prices: Map<string, number>; updates: Subscription }
    const { cache, prices, updates } = await run<Variables>(findExample('Missed messages 1'), {})
    await cache.publish('prices', ['apple', 3])
    await expect.poll(() => [...prices]).toEqual([['apple', 3]])
    await cache.close()
    expect(updates.closed).toBe(true)
  })
})
