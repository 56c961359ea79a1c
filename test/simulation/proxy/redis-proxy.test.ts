/**
 * Tests the guarantees of the Redis proxy while nodes fail and other proxies use the same keys, and the proxy's
 * time-based limits.
 */

import { describe, expect, it, onTestFinished } from 'vitest'
import { CacheError } from '../../../src/kernel/errors.ts'
import { integerBetween } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import {
  createTestCluster,
  type TestClusterOptions,
  type TestNode,
} from '../../../src/testing/test-cluster.ts'
import type { Answer, RespClient } from '../../support/redis/resp-client.ts'
import { simulatedProxy } from '../../support/redis/simulated-proxy.ts'
import { sized } from '../../support/runner/test-size.ts'

const ADD = "local n = (redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], n) return n"

async function start(options: TestClusterOptions = {}) {
  const cluster = await createTestCluster(options)
  onTestFinished(() => cluster.close())
  const proxy = await simulatedProxy(cluster)
  const redis = proxy.connect()
  return { cluster, proxy, redis, ask: (...lines: string[]) => cluster.run(redis.all(...lines)) }
}

describe.each(['crashes', 'hangs'])('while a node %s', (fault) => {
  const seeds = Array.from({ length: sized(1, 8) }, (_, i) => i + 1)

  it.each(seeds)(
    'commands keep their order, take effect once and return no error (seed %i)',
    async (seed) => {
      const { cluster, proxy, ask } = await start({ seed })
      const other = await simulatedProxy(cluster, 'other')
      const draw = (count: number) => integerBetween(cluster.random, 0, count - 1)
      const shared: Answer[][] = [[], [], []]

      /**
       * Sends random commands without waiting for replies, so that every kind of command is pipelined after every other
       * kind.
       */
      async function pipeline(redis: RespClient, name: string) {
        const values = new Map<string, number>()
        const [answers, expected]: [Promise<Answer>[], Answer[]] = [[], []]
        const send = (answer: Answer, ...words: (string | number)[]) => {
          expected.push(answer)
          answers.push(redis.send(...words))
        }
        for (let i = 0; i < 400; i++) {
          const key = `${name}:${draw(6)}`
          const old = values.get(key) ?? 0
          values.set(key, old + 1)
          const kind = old === 0 ? 0 : draw(5)
          if (kind === 0) send('+OK', 'SET', key, old + 1)
          else if (kind === 1) send(`$${old}`, 'GETSET', key, old + 1)
          else if (kind === 2) send(`:${old + 1}`, 'EVAL', ADD, 1, key)
          else send(`:${old + 1}`, 'INCR', key)
          if (draw(2) === 0) send(`$${old + 1}`, 'GET', key)
          if (draw(8) === 0) await sleep(cluster.time, draw(20))
        }
        expect(await Promise.all(answers)).toEqual(expected)
      }

      async function compete(redis: RespClient) {
        for (let i = 0; i < 30; i++) {
          const n = i % 3
          shared[n]?.push(await redis.send('INCR', `n${n}`), await redis.send('EVAL', ADD, 1, `n${n}`))
          expect(await redis.send('PUBLISH', `c${i}`, 'x')).toBe(':0')
          const pair = await redis.all(
            `MSET {${n}}a ${i} {${n}}b ${i}`,
            'MULTI',
            `GET {${n}}a`,
            `GET {${n}}b`,
            'EXEC',
          )
          expect(pair.at(-1)).toEqual(['*', expect.stringMatching(/^\$/), pair.at(-1)?.[1]])
          for (let result: Answer | undefined = '*-1'; result === '*-1';) {
            const [, value] = await redis.all(`WATCH w${n}`, `GET w${n}`)
            const next = value === 'nil' ? 1 : Number(value?.slice(1)) + 1
            result = (await redis.all('MULTI', 'INCR commits', `SET w${n} ${next}`, 'EXEC')).at(-1)
          }
        }
      }

      const victim = cluster.nodes[seed % 3] as TestNode
      let hasStruck = false
      cluster.time.after(50 + draw(200), () => {
        hasStruck = true
        if (fault === 'hangs') victim.host.pause()
        else cluster.killNode(victim)
      })
      const work = [proxy, other].flatMap((one, i) => [
        pipeline(one.connect(), `p${i}`),
        compete(one.connect()),
        compete(one.connect()),
      ])
      await cluster.run(Promise.all(work))
      expect(hasStruck).toBe(true)
      for (const sums of shared)
        expect(sums.sort()).toEqual(Array.from({ length: 80 }, (_, i) => `:${i + 1}`).sort())
      expect(await ask('MGET w0 w1 w2 commits')).toEqual([['*', '$40', '$40', '$40', '$120']])
    },
  )
})

describe('pipelined commands on one key', () => {
  /**
   * Makes three proxies each send `lines` 40 times without waiting for replies. Returns the conflict count of each
   * proxy and the final value.
   */
  async function compete(initial: string, lines: string[]) {
    const { cluster, proxy, ask } = await start()
    const proxies = [proxy, await simulatedProxy(cluster, 'second'), await simulatedProxy(cluster, 'third')]
    const connections = proxies.map((one) => one.connect())
    await ask(initial)
    for (const redis of connections) await cluster.run(redis.send('GET', 'n'))
    const replies: Promise<Answer[]>[] = []
    for (let i = 0; i < 40; i++) {
      replies.push(...connections.map((redis) => redis.all(...lines)))
      await cluster.time.advance(1)
    }
    expect((await cluster.run(Promise.all(replies))).flat().filter((reply) => reply[0] === '-')).toEqual([])
    const conflicts = proxies.map(
      ({ core }) => core.metrics().find(({ name }) => name.includes('conflicts'))?.samples[0]?.value,
    )
    return { conflicts: conflicts.sort(), value: (await ask('GET n'))[0] }
  }

  it.each(['GET n', 'TTL n', 'EXPIRE n 60', 'GETEX n EX 60', 'SET n 0 NX', 'DEL n'])(
    'several proxies can mix INCR with %s without conflicts',
    async (line) => {
      const value = line === 'DEL n' ? 'nil' : '$121'
      expect(await compete('INCR n', ['INCR n', line])).toEqual({ conflicts: [0, 0, 0], value })
    },
  )

  it('GETEX does not conflict with SET, and leaves the expiry of a hash unchanged', async () => {
    expect(await compete('SET n a', ['GETEX n EX 60', 'SET n b'])).toEqual({
      conflicts: [0, 0, 0],
      value: '$b',
    })
    const { ask } = await start()
    await ask('HSET h f v')
    expect(await ask('GETEX h EX 60', 'TTL h')).toEqual([expect.stringMatching(/^-WRONGTYPE/), ':-1'])
  })

  it('concurrent increments stop conflicting once a proxy has converted the string value into a counter', async () => {
    expect(await compete('SET n 0', ['INCR n'])).toEqual({ conflicts: [0, 1, 1], value: '$120' })
  })

  it('a pipeline gives the same replies and effects as sending its commands one by one', async () => {
    const { cluster, ask } = await start()
    const cache = await cluster.connect()
    const max = Number.MAX_SAFE_INTEGER
    const states = [
      async () => {},
      () => cache.increment('n', 7, { ttl: '500s' }),
      () => cache.increment('n', max - 2),
      () => cache.increment('n', 0.5),
      () => cache.set('n', '7'),
      () => cache.set('n', 'text'),
    ]
    const common = [
      ...['INCR n', 'INCR n', 'DECR n', 'INCRBY n 3', 'GET n', 'TTL n', 'EXISTS n', 'EXPIRE n 60', 'DEL n'],
      ...['GETEX n EX 90', 'SET n 5', 'SET n a', 'SET n 1 NX EX 30', 'SET n 2 XX', 'PERSIST n'],
      `SET n ${'x'.repeat(70_000)}`,
    ]
    for (let round = 0; round < sized(7, 140); round++)
      for (const [i, prepare] of states.entries()) {
        // Omit the huge increments for the fractional counter, because they would round its fraction away.
        const choices = i === 3 ? common : [...common, `INCRBY n ${max}`, `DECRBY n ${max}`]
        const draw = () => choices[integerBetween(cluster.random, 0, choices.length - 1)] ?? ''
        // The first command changes nothing, and the others queue up behind it.
        const lines = ['SETRANGE n 0 ', draw(), draw(), 'INCR n', ...Array.from({ length: round % 7 }, draw)]
        const outcome = async (pipelines: string[][]) => {
          await ask('DEL n')
          await cluster.run<unknown>(prepare())
          const replies: Answer[] = []
          for (const pipeline of [...pipelines, ['GET n', 'TTL n']]) replies.push(...(await ask(...pipeline)))
          return replies
        }
        expect(await outcome([lines])).toEqual(await outcome(lines.map((line) => [line])))
      }
  })
})

describe('a proxy that shares keys with a Node.js client', () => {
  it("reads the client's values, and writes values that the client can read", async () => {
    const { cluster, ask } = await start({ regions: [{ ttlMs: 1000 }] })
    const cache = await cluster.connect()
    const long = 'x'.repeat(100_000)
    await ask(
      'SET \xc3\xa9 \xe2\x82\xac',
      'SET bytes \xff\x00',
      `SET long ${long}`,
      'SET n 41',
      'INCR n',
      'INCR new',
    )
    expect(await cluster.run(cache.mget(['é', 'bytes', 'long', 'n']))).toEqual([
      '€',
      Buffer.from([255, 0]),
      long,
      42,
    ])
    expect(await ask('TTL bytes', 'TTL n', 'TTL new')).toEqual([':-1', ':-1', ':-1'])
    expect(await cluster.run(cache.increment('n'))).toBe(43)
    await cluster.run(cache.mset({ a: '€', b: Buffer.from([255]), c: 7, d: [1], e: long }))
    expect(await ask('MGET a b c d e n', 'INCR c')).toEqual([
      ['*', '$\xe2\x82\xac', '$\xff', '$7', '$\x91\x01', `$${long}`, '$43'],
      ':8',
    ])
  })

  it('keeps the tags and the format of an entry that it changes', async () => {
    const { cluster, ask } = await start()
    const cache = await cluster.connect()
    await cluster.run(cache.mset({ text: 'a', '{o}1': { a: 1 }, n: '1' }, { tags: 't' }))
    await ask('APPEND text b', 'EXPIRE {o}1 60 NX', 'RENAME {o}1 {o}2', 'INCR n')
    expect(await cluster.run(cache.mget(['text', '{o}2', 'n']))).toEqual(['ab', { a: 1 }, 2])
    await cluster.run(cache.invalidateTags('t'))
    expect(await ask('EXISTS text {o}2 n')).toEqual([':0'])
  })

  it('returns errors for fractional counters and encrypted values, and leaves them unchanged', async () => {
    const { cluster, ask } = await start()
    const cache = await cluster.connect({ encryption: { keys: [{ id: 'k', key: Buffer.alloc(32, 1) }] } })
    await cluster.run(Promise.all([cache.increment('half', 0.5), cache.set('secret', 'x')]))
    expect((await ask('INCR half', 'GET half', 'GETDEL secret')).join()).toMatch(
      /^-ERR value is not an.*,\$0.5,-WRONGTYPE .*encrypted/,
    )
    expect(await cluster.run(cache.get('secret'))).toBe('x')
  })
})

it("the window of a busy rate limiter ends on time, even if the proxy's clock is wrong", async () => {
  const { cluster, redis, ask } = await start()
  cluster.clientHost('proxy').jumpWallClock(-60_000)
  await ask('SET window 0 PX 5000')
  const endMs = cluster.time.monotonicMs() + 5000
  for (let i = 0; i < 200; i++)
    await cluster.run(redis.send('EVAL', "return redis.call('incr', KEYS[1])", 1, 'window'))
  const leftMs = Number((await ask('PTTL window'))[0]?.slice(1))
  expect(Math.abs(cluster.time.monotonicMs() + leftMs - endMs)).toBeLessThan(10)
})

it('a SCAN that alternates between two proxies returns each key once', async () => {
  const { cluster, redis } = await start()
  const clients = [redis, (await simulatedProxy(cluster, 'other')).connect()]
  const keys = Array.from({ length: 3000 }, (_, i) => `key:${i}`)
  expect(await cluster.run(redis.send('MSET', ...keys.flatMap((key) => [key, 1])))).toBe('+OK')
  const found: Answer[] = []
  for (let cursor = ''; cursor !== '0'; clients.reverse()) {
    const [, next, page] = await cluster.run((clients[0] as RespClient).send('SCAN', cursor || 0))
    cursor = String(next).slice(1)
    found.push(...(page?.slice(1) ?? []))
  }
  expect(found.sort()).toEqual(keys.map((key) => `$${key}`).sort())
})

it('after a failed SELECT, nothing is written to the previously selected database', async () => {
  const { proxy, ask } = await start()
  const advice = expect.stringMatching(/ringcache region create redis-1$/)
  expect(await ask('SELECT 1', 'SET k v', 'SELECT 0', 'GET k')).toEqual([advice, advice, '+OK', 'nil'])
  expect(proxy.warnings).toEqual([advice])
})

it('a missing Lua package is named in a warning at startup and in the errors of script commands', async () => {
  const { cluster } = await start()
  const proxy = await simulatedProxy(cluster, 'bare', { loadLua: () => import(String('no-such-package')) })
  const advice = expect.stringContaining('wasmoon-lua5.1 could not be loaded')
  expect(proxy.warnings).toEqual([advice])
  expect(
    await cluster.run(proxy.connect().all('EVAL return 0', 'EVALSHA a 0', 'SCRIPT LOAD return')),
  ).toEqual([advice, advice, advice])
})

it('while the cluster is down, the proxy fails commands, disconnects subscribers and reports "not ready"', async () => {
  const { cluster, proxy, ask } = await start()
  const subscriber = proxy.connect()
  await cluster.run(subscriber.send('SUBSCRIBE', 'c'))
  expect(await proxy.core.isReady()).toBe(true)
  for (const node of cluster.nodes) cluster.killNode(node)
  await cluster.run(subscriber.closed)
  expect(await ask('GET k', 'INCR k', 'APPEND k a')).toEqual(
    Array(3).fill(expect.stringMatching(/^-ERR ringcache UNAVAILABLE/)),
  )
  expect(await proxy.core.isReady()).toBe(false)
})

it('the proxy pauses and then disconnects a client that reads no replies', async () => {
  const { cluster, proxy, ask } = await start()
  await ask(`SET k ${'x'.repeat(1 << 20)}`)
  const deaf = proxy.connect(false)
  void deaf.all(...Array(1000).fill('GET k'), 'SET reached 1')
  await cluster.time.advance(5000)
  const held = () =>
    proxy.core.metrics().find(({ name }) => name.endsWith('buffered_bytes'))?.samples[0]?.value
  expect(held()).toSatisfy((bytes) => bytes > 64 << 20 && bytes < 100 << 20)
  await cluster.run(deaf.closed)
  expect(held()).toBeLessThan(1000)
  expect(await ask('GET reached')).toEqual(['nil'])
})

it('an unauthenticated connection is limited in request size, and is closed after a timeout', async () => {
  const { cluster } = await start()
  const proxy = await simulatedProxy(cluster, 'closed', {
    connect: () => Promise.reject(new CacheError('UNAUTHENTICATED', 'no')),
  })
  expect(await cluster.run(proxy.connect().raw('*1\r\n$70000\r\n'))).toMatch(/at most 65536 bytes/)
  await cluster.run(proxy.connect().closed, 12_000)
})

it('the commands of a client that disconnects without reading its replies are still executed', async () => {
  const { cluster, proxy, ask } = await start()
  const hasty = proxy.connect()
  void hasty.all(...Array(200).fill('INCR n'))
  hasty.socket.destroy()
  await cluster.time.advance(1000)
  expect(await ask('GET n', 'INFO clients')).toEqual(['$200', expect.stringContaining('clients:1\r')])
})

it('a proxy that stops answers the commands that have arrived', async () => {
  const { cluster, proxy, redis } = await start()
  const answers = redis.all(...Array(200).fill('INCR n'))
  await cluster.time.advance(1)
  await cluster.run(proxy.core.close())
  expect((await answers).at(-1)).toBe(':200')
})
