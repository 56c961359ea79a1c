/**
 * Tests the proxy's argument budget, which limits the memory for the arguments of running commands. A command has to
 * wait if other connections have used up the budget. The tests run on virtual time.
 */

import { expect, it, onTestFinished, vi } from 'vitest'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { Database } from '../../../src/proxy/data/database.ts'
import { BUDGET_WAIT_MS } from '../../../src/proxy/limits.ts'
import { Connection } from '../../../src/proxy/server/connection.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { simulatedProxy } from '../../support/redis/simulated-proxy.ts'

const LONG_FIELDS = 25_000
const hset = (key: string | number, fields: number) => `HSET ${key}${' f v'.repeat(fields)}`

async function start() {
  const cluster = await createTestCluster()
  onTestFinished(() => cluster.close())
  const proxy = await simulatedProxy(cluster)
  const heldBytes = () =>
    proxy.core.metrics().find(({ name }) => name.endsWith('buffered_bytes'))?.samples[0]?.value
  return { cluster, proxy, heldBytes }
}

it.each([1, 2, 3])(
  'pipelined commands keep their order through a failover, and release their argument memory (seed %i)',
  async (seed) => {
    const { cluster, proxy, heldBytes } = await start()
    const random = new SeededRandom(seed)
    const pipelines = Array.from({ length: 100 }, (_, key) => {
      const write = hset(key, key % 25 === 0 ? LONG_FIELDS : integerBetween(random, 300, 510))
      return proxy.connect().all(write, `${write} odd`, `DEL ${key}`, 'MULTI', write, 'EXEC', `HLEN ${key}`)
    })
    await cluster.time.advance(integerBetween(random, 0, 3))
    for (const node of cluster.nodes.slice(seed - 1, seed)) cluster.killNode(node)
    expect(await cluster.run(Promise.all(pipelines))).toEqual(
      Array(100).fill([
        ':1',
        expect.stringMatching(/wrong number/),
        ':1',
        '+OK',
        '+QUEUED',
        ['*', ':1'],
        ':1',
      ]),
    )
    expect(await cluster.run(proxy.connect().all(hset('last', LONG_FIELDS)))).toEqual([':1'])
    expect(heldBytes()).toBe(0)
  },
)

it('a pipeline does not wait anew for each command when the proxy is short of memory for arguments', async () => {
  const { cluster, proxy } = await start()
  const redis = proxy.connect()
  const mget = `MGET${' k'.repeat(20)}`
  let [passes, isOver] = [0, false]
  const flood = Array.from({ length: 150 }, async (_, key) => {
    for (const other = proxy.connect(); !isOver; passes += 1 / 150) await other.all(hset(key, 500))
  })
  await cluster.run(redis.all(...Array<string>(40).fill(mget)))
  isOver = true
  expect(passes).toBeLessThan(10)
  await cluster.run(Promise.all(flood))
})

it('the proxy refuses a command that waits too long for argument memory, and keeps the connection usable', async () => {
  const { cluster, proxy } = await start()
  // Make one command slow, so that its arguments occupy the memory budget for a long time. A cluster outage would not
  // have this effect, because commands soon fail immediately during an outage.
  const run = vi.spyOn(Database.prototype, 'run')
  onTestFinished(() => run.mockRestore())
  run.mockReturnValueOnce(new Promise((resolve) => cluster.time.after(2 * BUDGET_WAIT_MS, () => resolve(1))))
  const earlier = proxy.connect().all(hset('slow', LONG_FIELDS))
  await cluster.time.advance(10)
  const replies = proxy.connect().all('MULTI', hset('late', LONG_FIELDS), 'EXEC', 'PING')
  expect(await cluster.run(replies, BUDGET_WAIT_MS + 2000)).toEqual([
    '+OK',
    '+QUEUED',
    expect.stringMatching(/^-ERR the proxy is overloaded, and the command has not run.*add proxies/),
    '+PONG',
  ])
  expect(proxy.warnings).toContainEqual(expect.stringMatching(/^EXEC .*overloaded/))
  await cluster.run(earlier)
  expect(await cluster.run(proxy.connect().all(hset('late', LONG_FIELDS)))).toEqual([':1'])
})

it('a command stops waiting for argument memory as soon as its connection is dropped', async () => {
  const { cluster, proxy } = await start()
  const check = vi.spyOn(Connection.prototype, 'check')
  onTestFinished(() => check.mockRestore())
  for (const node of cluster.nodes) cluster.killNode(node)
  for (const key of ['running', 'waiting']) void proxy.connect().all(hset(key, LONG_FIELDS))
  // This third command fits into the memory budget, and is blocked only by the waiting command ahead of it. The third
  // command is deliberately invalid, so that the proxy can reply although all nodes are down.
  const reply = proxy.connect().all(`${hset('behind', 1000)} odd`)
  await cluster.time.advance(1500)
  ;(check.mock.contexts[1] as Connection).drop('memory')
  expect(await cluster.run(reply, 100)).toEqual([expect.stringMatching(/wrong number/)])
})

it('the proxy refuses a key-scanning script if the queue of such scripts already holds too many bytes', async () => {
  const { cluster, proxy } = await start()
  const argument = 'x'.repeat(8 * 1024 * 1024)
  const scan = () => proxy.connect().send('EVAL', "return #redis.call('KEYS', '*')", 0, argument)
  expect(await cluster.run(Promise.all(Array.from({ length: 8 }, scan)))).toEqual([
    ...Array(7).fill(':0'),
    expect.stringMatching(/overloaded.*SCAN or KEYS/),
  ])
  expect(await cluster.run(scan())).toBe(':0')
})

it('WATCH bypasses the memory limit for arguments, because a refusal would leave its transaction unguarded', async () => {
  const { cluster, proxy } = await start()
  const run = vi.spyOn(Database.prototype, 'run').mockReturnValue(new Promise(() => {}))
  onTestFinished(() => run.mockRestore())
  for (let key = 0; key < 70; key++) void proxy.connect().all(hset(key, 500))
  await cluster.time.advance(10)
  expect(await cluster.run(proxy.connect().all(`WATCH${' k'.repeat(20)}`))).toEqual(['+OK'])
})
