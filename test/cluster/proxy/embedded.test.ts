/**
 * Tests the input that the proxy refuses, and the sandbox for scripts. The tests in services/redis-proxy compare all
 * other behaviour with Redis.
 */

import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { afterAll, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import { type RedisProxy, startProxy } from '../../../src/proxy/index.ts'
import { Interpreter } from '../../../src/proxy/lua/interpreter.ts'
import { ARITIES } from '../../../src/proxy/server/dispatcher.ts'
import { RespClient } from '../../support/redis/resp-client.ts'

let proxy: RedisProxy
let redis: RespClient
const open = () => new RespClient(connect(proxy.port, '127.0.0.1'))

beforeAll(async () => {
  proxy = await startProxy({ embedded: true, listen: '127.0.0.1:0', timeout: '30s', onWarning() {} })
})
beforeEach(async () => {
  redis = open()
  await redis.send('FLUSHDB')
})
afterAll(() => proxy.close())

it("the proxy's reference page lists every command", () => {
  const page = readFileSync(new URL('../../../docs/reference/redis-proxy.md', import.meta.url), 'utf8')
  expect([...ARITIES.keys()].filter((name) => !page.includes(`\`${name.toUpperCase()}\``))).toEqual([])
})

it('the proxy does not suspect that a number of milliseconds means seconds', async () => {
  using emitWarning = vi.spyOn(process, 'emitWarning')
  for (const key of ['a', 'b', 'c']) expect(await redis.send('SET', key, 1, 'PX', 600)).toBe('+OK')
  expect(emitWarning).not.toHaveBeenCalled()
})

it.each([
  'POST / HTTP/1.1\r\nHost: a\r\n\r\n',
  'GET / HTTP/1.0\r\n\r\n',
  'SET k HTTP/1.1\r\n',
  `PUT /${'a'.repeat(20_000)} HTTP/1.1\r\n`,
  '*1\r\n*1\r\n',
  '*1\r\n$999999999\r\n',
  '*99999999\r\n',
])(
  'HTTP requests, nested arrays and excessive lengths end the connection before any command runs (%#)',
  async (bytes) => {
    const stranger = open()
    expect(await stranger.raw(`${bytes}SET k v\r\n`)).toMatch(/^-ERR Protocol error/)
    await stranger.closed
    expect(await redis.send('GET', 'k')).toBe('nil')
  },
)

it('a client that has half-closed its socket still gets its replies', async () => {
  const answers = redis.all('SET k v', 'KEYS *')
  redis.socket.end()
  expect(await answers).toEqual(['+OK', ['*', '$k']])
  await redis.closed
})

it('FLUSHDB clears only the selected database', async () => {
  expect((await redis.all('SET k 0', 'SELECT 1', 'FLUSHDB', 'SELECT 0', 'GET k')).at(-1)).toBe('$0')
})

it.each([
  [['PUBSUB CHANNELS'], /PUBSUB NUMSUB/],
  [['SADD s a'], /has no sets/],
  [['PSUBSCRIBE __keyevent@0__:*'], /keyspace notifications/],
  [['MSETNX k 1 b 2'], /^-CROSSSLOT/],
  [['EVAL return 2 k b'], /^-CROSSSLOT/],
  [['MULTI', 'SET k v', 'RENAME k b', 'EXEC'], /^-CROSSSLOT/],
  [['MULTI', 'SET k v', 'FLUSHDB', 'EXEC'], /^-EXECABORT/],
  [['WATCH k b', 'MULTI', 'SET k v', 'EXEC'], /^-EXECABORT.*WATCH/],
  [['SETRANGE k 99999999 v'], /maximum allowed size/],
])('%j is refused, and changes nothing', async (lines, error) => {
  expect((await redis.all(...lines)).at(-1)).toMatch(error)
  expect(await redis.send('GET', 'k')).toBe('nil')
})

it('the proxy applies an oversized command key by key, or refuses the command if it must be atomic', async () => {
  const large = randomBytes(100_000).toString('latin1')
  const keys = Array.from({ length: 2000 }, (_, i) => `{t}${i}`)
  expect(await redis.send('MSETNX', '{t}a', large, '{t}b', 1)).toMatch(/nothing was changed/)
  expect(await redis.send('MSET', '{t}a', large, '{t}b', 1)).toBe('+OK')
  expect(await redis.all('APPEND {t}a x', 'EXPIRE {t}a 600 NX', 'GET {t}a')).toEqual([
    ':100001',
    ':1',
    `$${large}x`,
  ])
  expect(await redis.all(`MSET ${keys.join(' 1 ')} 1`, `DEL ${keys.join(' ')}`)).toEqual(['+OK', ':2000'])
})

it('listening on a non-loopback address requires TLS and tokens', async () => {
  await expect(startProxy({ embedded: true, listen: '0.0.0.0:0' })).rejects.toThrow(/needs TLS/)
})

it('a full embedded cache of the minimum size still has room for atomic changes', async () => {
  await expect(startProxy({ embedded: { memory: '32mb' } })).rejects.toThrow(/at least 64mb/)
  await using small = await startProxy({
    embedded: { memory: '64mb' },
    listen: '127.0.0.1:0',
    timeout: '30s',
  })
  const client = new RespClient(connect(small.port, '127.0.0.1'))
  const value = randomBytes(200_000).toString('latin1')
  for (let i = 0; i < 400; i++) await client.send('SET', i, value)
  expect(await client.all('APPEND a x', 'EXISTS 0')).toEqual([':1', ':0'])
})

it('the proxy fails to start with a clear error if its port is in use', async () => {
  await expect(startProxy({ embedded: true, listen: `127.0.0.1:${proxy.port}` })).rejects.toThrow(
    /another program uses/,
  )
})

describe('a script', () => {
  it.each([
    ['while true do pcall(function() while true do end end) end', /more than 1000 ms/],
    ['pcall(table.insert, {}, 2^32 + 1, 1)', /more than 1000 ms/],
    ["string.find(string.rep('a', 300), '.-.-.-.-.-.-.-b')", /more than 1000 ms/],
    ["pcall(function() local s = 'x' while true do s = s .. s end end)", /bytes of memory/],
    ['local t = {} t[1] = t return t', /nested/],
    ['local t = {} for i = 1, 50 do t = {t, t} end return t', /was stopped/],
    ["redis.pcall('get', 'other')", /undeclared keys/],
    ["redis.pcall('sadd', KEYS[1], 'a')", /'sadd' in scripts/],
    ['pcall(function() return loadstring end)', /loadstring in scripts/],
  ])('has no effect if it sets a key and then fails in %s', async (script, error) => {
    expect(await redis.send('EVAL', `redis.call('set', KEYS[1], 1) ${script}`, 1, 'k')).toMatch(error)
    expect(await redis.send('EVAL', "return redis.call('exists', KEYS[1])", 1, 'k')).toBe(':0')
  })

  it('runs again after being interrupted by a process pause, and takes effect only once', async () => {
    const { run } = Interpreter.prototype
    using paused = vi.spyOn(Interpreter.prototype, 'run')
    paused.mockImplementationOnce(function (this: Interpreter, args, host) {
      run.call(this, args, host)
      return Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
    })
    expect(await redis.send('EVAL', "return redis.call('incr', KEYS[1])", 1, 'k')).toBe(':1')
    expect(await redis.send('GET', 'k')).toBe('$1')
  })

  it.each(['io', 'os', 'package', 'require', 'dofile', 'loadfile', 'debug', 'print', 'newproxy'])(
    'has no access to the global %s',
    async (name) => {
      expect(await redis.send('EVAL', `return type(${name})`, 0)).toMatch(/nonexistent global/)
    },
  )

  it('is refused if it is Lua bytecode', async () => {
    expect(await redis.send('EVAL', '\x1bLuaQ', 0)).toMatch(/compiled scripts/)
  })

  it('cannot change the globals or libraries that the next script sees', async () => {
    expect(
      await redis.send(
        'EVAL',
        "rawset(_G, 'x', 1) string.len = nil redis.call = nil return getmetatable('')",
        0,
      ),
    ).toMatch(/does not support the metatables of strings/)
    expect(await redis.send('EVAL', "return {('ab'):len(), redis.call('ping'), rawget(_G, 'x')}", 0)).toEqual(
      ['*', ':2', '+PONG'],
    )
  })
})
