/** Sends the same commands to the proxy and to a real Redis 7.0, and expects identical replies. */

import { mkdtempSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { type RedisProxy, startProxy } from '../../src/proxy/index.ts'
import { ServerProcess } from '../harness/databases/server-process.ts'
import { accepts } from '../harness/processes.ts'
import { type NodeCluster, startNodeCluster } from '../support/clusters/node-cluster.ts'
import { programs, SCRIPTS } from '../support/redis/commands.ts'
import { type Answer, RespClient } from '../support/redis/resp-client.ts'
import { PATIENT, PATIENT_REPLICATION } from '../support/runner/patience.ts'

const REDIS_PORT = 24_100

const server = new ServerProcess({
  program: 'redis-server',
  // Raise `hash-max-listpack-value`, because Redis preserves the order of a hash's fields only in its compact listpack
  // encoding.
  args: [
    '--bind',
    '127.0.0.1',
    '--port',
    String(REDIS_PORT),
    '--save',
    '',
    '--hash-max-listpack-value',
    '8192',
  ],
  folder: mkdtempSync(join(tmpdir(), 'ringcache-redis-')),
  killSignal: 'SIGKILL',
  probe: async () => expect(await accepts(REDIS_PORT)).toBe(true),
})
let cluster: NodeCluster
let proxy: RedisProxy

beforeAll(async () => {
  await server.start()
  cluster = await startNodeCluster(REDIS_PORT + 1, 3, {
    replication: { ...PATIENT_REPLICATION, partitions: 16 },
  })
  proxy = await startProxy({ ...PATIENT, nodes: cluster.addresses, listen: '127.0.0.1:0' })
})
afterAll(async () => {
  await proxy?.close()
  await Promise.all([cluster?.close(), server.stop()])
})

/**
 * Normalizes a reply for comparison by sorting keys, rounding times to live, and removing line numbers from script
 * errors.
 */
function comparable(answer: Answer, command = ''): Answer {
  if (command === 'KEYS') return [...answer].sort()
  if (typeof answer !== 'string') return answer.map((item) => comparable(item))
  if (command.endsWith('TTL')) return Number(answer.slice(1)).toPrecision(3)
  return answer.replace(/^(-.*), on @user_script:\d+\.$/, '$1')
}

describe.each([2, 3])('the proxy compared with Redis (RESP%i)', (protocol) => {
  async function compare(run: (redis: RespClient, other: RespClient) => Promise<unknown>): Promise<void> {
    const results = [proxy.port, REDIS_PORT].map(async (port) => {
      const [redis, other] = [
        new RespClient(connect(port, '127.0.0.1')),
        new RespClient(connect(port, '127.0.0.1')),
      ]
      await redis.all(`HELLO ${protocol}`, 'FLUSHALL')
      const result = await run(redis, other)
      await Promise.all([redis.send('QUIT'), other.send('QUIT')])
      return result
    })
    const [ours, theirs] = await Promise.all(results)
    expect(ours, JSON.stringify({ ours, theirs }).slice(0, 1000)).toEqual(theirs)
  }

  it('random commands, transactions and scripts get the same replies', async () => {
    await fc.assert(
      fc.property(programs, fc.boolean(), (commands, isPipelined) =>
        compare(async (redis) => {
          const answers: Promise<Answer>[] = []
          for (const words of [
            ...commands,
            ['MGET', '{t}a', '{t}b', 'k'],
            ['HGETALL', '{t}a'],
            ['HGETALL', 'k'],
            ['TTL', '{t}a'],
            ['TTL', '{t}b'],
          ]) {
            answers.push(redis.send(...words).then((answer) => comparable(answer, words[0])))
            if (!isPipelined) await answers.at(-1)
          }
          return Promise.all(answers)
        }),
      ),
      { numRuns: 500 },
    )
  })

  it('loaded scripts get the same replies', () =>
    compare(async (redis) => {
      const answers = await redis.all('SCRIPT FLUSH', 'EVAL return 2 a', 'EVAL return -1')
      for (const script of SCRIPTS) {
        const hash = String(await redis.send('SCRIPT', 'LOAD', script))
          .slice(1, 41)
          .replaceAll(' ', '')
        answers.push(await redis.all(`SCRIPT EXISTS ${hash} a`, `EVALSHA ${hash} 1 k 5`))
      }
      answers.push(await redis.send('EVAL_RO', "return redis.call('del', KEYS[1])", 1, 'k'))
      return comparable(answers)
    }))

  it('conditional expiry commands and connection commands get the same replies', () =>
    compare((redis) =>
      redis.all(
        ...[
          'SET k v',
          'EXPIRETIME k',
          'EXPIRE k 5000 GT',
          'EXPIRE k 5000 LT',
          'EXPIRE k 9000 LT',
          'EXPIRE k 9000 GT',
        ],
        ...[
          'SET k v EXAT 1',
          'PEXPIRETIME k',
          'INCRBYFLOAT f 0.1',
          'INCRBYFLOAT f 0.2',
          'SCAN x',
          'SCAN 0 COUNT 0',
        ],
        ...[
          'CLIENT GETNAME',
          'CLIENT SETNAME a',
          'CLIENT GETNAME',
          'HELLO 4',
          'CONFIG GET databases',
          'MULTI',
          'EXEC x',
          'GET k',
          'SELECT 16',
          'SELECT 0',
        ],
        ...[
          'MULTI',
          'MULTI',
          'WATCH k',
          'PUBLISH c m',
          'UNWATCH',
          'EXEC',
          'MULTI',
          'RESET',
          'GET k',
          'CLIENT GETNAME',
        ],
      ),
    ))

  it.each(['?', '[^a]', '*', '**', '*?', ''])(
    'the pattern %j treats an empty key or field name in the same way',
    (pattern) =>
      compare((redis) =>
        Promise.all([
          redis.send(
            'EVAL',
            "redis.call('hset', '', '', 1) return redis.call('keys', ARGV[1])",
            1,
            '',
            pattern,
          ),
          redis.send('HSCAN', '', 0, 'MATCH', pattern),
          redis.send('KEYS', pattern),
        ]),
      ),
  )

  it.each(['', '+0', '-1', '-', '0'.repeat(30), `${2n ** 64n - 1n}`, `${2n ** 64n}`, `-${2n ** 64n}`])(
    'SCAN and HSCAN give the same replies for the cursor %j',
    (cursor) => compare((redis) => redis.all(`SCAN ${cursor}`, 'HSET h a 1', `HSCAN h ${cursor}`)),
  )

  it.each(['+inf', '-Infinity', 'nan'])('floating-point increments with %s get the same errors', (number) =>
    compare((redis) =>
      redis.all(
        ...[`INCRBYFLOAT k ${number}`, `SET k ${number}`, 'INCRBYFLOAT k 1', 'INCRBYFLOAT k x'],
        ...[`HINCRBYFLOAT h a ${number}`, `HSET h a ${number}`, 'HINCRBYFLOAT h a 1'],
      ),
    ),
  )

  it('the reply of INFO has the same type', () => compare((redis) => redis.all('INFO cluster', 'INFO none')))

  it.each(['\va', '\f a\vb\f \v', '\v"a"'])('the inline argument %j is parsed in the same way', (text) =>
    compare((redis) => redis.raw(`ECHO ${text}\r\n`)),
  )

  it('subscribers get the same messages', () =>
    compare(async (redis, other) => {
      const answers = await redis.all(
        'UNSUBSCRIBE',
        'SUBSCRIBE a*\xff',
        'SUBSCRIBE b',
        'SUBSCRIBE b',
        'PSUBSCRIBE a\\**',
        'PING',
        'GET k',
      )
      answers.push(await other.all('SELECT 1', 'PUBLISH a*\xff \x00\xfe', 'PUBLISH ab x', 'PUBLISH b '))
      await expect.poll(() => redis.messages.length).toBe(3)
      answers.push(
        await redis.all('UNSUBSCRIBE b', 'PUNSUBSCRIBE', 'UNSUBSCRIBE', 'GET k'),
        await other.all('PUBLISH b x'),
      )
      return [answers, redis.messages.sort()]
    }))
})
