/** Tests Lua scripts that call SCAN or KEYS through the Redis proxy. */

import { expect, it, onTestFinished, vi } from 'vitest'
import { ScanningScript } from '../../../src/proxy/lua/scanning-script.ts'
import { createTestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { simulatedProxy } from '../../support/redis/simulated-proxy.ts'
import { sized } from '../../support/runner/test-size.ts'

const scanning = (body: string): string => `local at, n = 0, 0
  repeat
    local page = redis.call('SCAN', at, 'MATCH', 'a:*')
    for _, key in ipairs(page[2]) do ${body} end
    at = tonumber(page[1])
  until at == 0
  return n`
const CLEAR = scanning("n = n + redis.call('del', key)")
const COUNT = "return #redis.call('keys', '*')"

/** Starts a cluster and a proxy, and stores `count` keys that begin with `a:` and one key without that prefix. */
async function start(count: number) {
  const cluster = await createTestCluster()
  onTestFinished(() => cluster.close())
  const proxy = await simulatedProxy(cluster)
  const redis = proxy.connect()
  await cluster.run(redis.all('SET other 1', ...Array.from({ length: count }, (_, i) => `SET a:${i} 1`)))
  const send = (script: string, ...keys: string[]) => redis.send('EVAL', script, keys.length, ...keys)
  return {
    cluster,
    proxy,
    redis,
    send,
    run: (script: string, ...keys: string[]) => cluster.run(send(script, ...keys)),
  }
}

it("the proxy's work stays proportional to the number of keys that a script scans", async () => {
  const count = sized(3000, 30_000)
  const { run } = await start(count)
  const commands = vi.spyOn(ScanningScript.prototype, 'record')
  onTestFinished(() => commands.mockRestore())
  expect(await run(scanning("n = n + redis.call('get', key)"))).toBe(`:${count}`)
  expect(await run(CLEAR)).toBe(`:${count}`)
  expect(commands.mock.calls.length).toBeLessThan(6 * count)
  expect(await run(COUNT)).toBe(':1')
})

it('a script can continue a SCAN from the cursor that an earlier script returned', async () => {
  const { run } = await start(2500)
  let [cursor, pages] = ['0', 0]
  do {
    const script = `local page = redis.call('scan', ${cursor}) redis.pcall('del', unpack(page[2])) return page[1]`
    cursor = String(await run(script)).slice(1)
    pages++
  } while (cursor !== '0')
  expect(pages).toBeGreaterThan(1)
  expect(await run(COUNT)).toBe(':0')
})

it('a script runs in pipeline order, even when a node has crashed', async () => {
  const { cluster, redis, send } = await start(50)
  cluster.killNode(cluster.nodes[0] as TestNode)
  const replies = [redis.send('APPEND', 'a:new', 1), send(CLEAR), redis.send('INCR', 'a:1'), send(COUNT)]
  expect(await cluster.run(Promise.all(replies))).toEqual([':1', ':51', ':1', ':2'])
})

it('KEYS sees the earlier writes of its script, even inside pcall', async () => {
  const { run } = await start(1)
  const script = `redis.call('del', 'a:0') redis.call('mset', 'a:new', 1, 'b', 1)
    return select(2, pcall(redis.call, 'keys', 'a:*'))`
  expect(await run(script, 'a:0', 'a:new', 'b')).toEqual(['*', '$a:new'])
})

it('concurrent scripts on two proxies lose no increment, whether or not they reach their SCAN call', async () => {
  const { cluster, redis, run } = await start(5)
  const clients = [redis, (await simulatedProxy(cluster, 'other')).connect()]
  const add =
    "if ARGV[1] then redis.call('scan', 0) end redis.call('set', KEYS[1], redis.call('get', KEYS[1]) + 1)"
  for (const script of [scanning("redis.call('incr', key)"), add])
    await cluster.run(Promise.all(clients.map((client) => client.send('EVAL', script, 1, 'a:0'))))
  expect(await run(add, 'a:0', 'a:1', 'a:2')).toMatch(/^-CROSSSLOT/)
  expect(await cluster.run(redis.send('GET', 'a:0'))).toBe('$5')
})

it('a script can read and change the hashes that it finds', async () => {
  const { cluster, redis, run } = await start(5)
  await cluster.run(redis.all('HSET a:h f 1', 'HSET a:i f 2'))
  const add = scanning(
    "if redis.call('type', key).ok == 'hash' then n = n + redis.call('hincrby', key, 'f', 1) end",
  )
  expect([await run(add), await run(add), await run(CLEAR)]).toEqual([':5', ':7', ':7'])
})

it('an unsupported command is logged as a warning even if the script catches the error', async () => {
  const { proxy, run } = await start(1)
  await run("redis.pcall('sadd', 'k', 1)")
  await run(scanning("redis.pcall('zadd', key, 1, 1)"))
  expect(proxy.warnings).toEqual([expect.stringContaining("'sadd'"), expect.stringContaining("'zadd'")])
})

it("a script's writes are discarded if the proxy refuses the script, but are kept after other errors", async () => {
  const { cluster, redis, send, run } = await start(5)
  const then = (rest: string) => run(scanning(`redis.call('del', key) ${rest}`))
  expect(await then("redis.pcall('sadd', key, 1)")).toMatch(/does not support 'sadd'/)
  expect(await then("redis.pcall('del', 'other')")).toMatch(/undeclared keys/)
  expect(await then("for i = 1, 40 do assert(redis.call('keys', ('*'):rep(i))[1]) end")).toMatch(
    /depend on each other/,
  )
  expect(await cluster.run(redis.send('EVAL_RO', CLEAR, 0))).toMatch(/Write commands are not allowed/)
  const multi = await cluster.run(Promise.all([redis.send('MULTI'), send(CLEAR), redis.send('EXEC')]))
  expect(String(multi)).toMatch(/outside MULTI/)
  expect(await run(COUNT)).toBe(':6')
  expect(await then("redis.call('scan', 0, 'count', 0)")).toMatch(/^-ERR syntax error/)
  expect(await run(COUNT)).toBe(':5')
})
