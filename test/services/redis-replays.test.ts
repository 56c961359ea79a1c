/**
 * Replays the commands of applications that the tests do not install, and expects the same replies from the proxy as
 * from Redis.
 */

import { mkdtempSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { type RedisProxy, startProxy } from '../../src/proxy/index.ts'
import { ServerProcess } from '../harness/databases/server-process.ts'
import { accepts } from '../harness/processes.ts'
import { type NodeCluster, startNodeCluster } from '../support/clusters/node-cluster.ts'
import { REPLAYS, type Replay } from '../support/redis/replays.ts'
import { type Answer, RespClient } from '../support/redis/resp-client.ts'
import { PATIENT, PATIENT_REPLICATION } from '../support/runner/patience.ts'

const REDIS_PORT = 24_170

const server = new ServerProcess({
  program: 'redis-server',
  // Raise `hash-max-listpack-value`, so that Redis preserves the order of fields even in a hash with large values.
  args: [
    '--bind',
    '127.0.0.1',
    '--port',
    String(REDIS_PORT),
    '--save',
    '',
    '--hash-max-listpack-value',
    '1mb',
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
 * Replays the commands, and returns their replies followed by the remaining keys. Keys are sorted, and the exact value
 * of each TTL is omitted.
 */
async function play(port: number, replay: Replay): Promise<Answer[]> {
  const redis = new RespClient(connect(port, '127.0.0.1'))
  const answers: Answer[] = []
  for (const command of ['FLUSHALL', ...replay, 'KEYS *', 'QUIT']) {
    const words = typeof command === 'string' ? command.split(' ') : command
    const answer = await redis.send(...words)
    expect(answer[0], `${words[0]}: ${answer}`).not.toBe('-')
    if (words[0] === 'TTL') answers.push(String(answer).replace(/^:\d+$/, 'expires'))
    else answers.push(words[0] === 'KEYS' ? [...answer].sort() : answer)
  }
  return answers
}

it.each(Object.entries(REPLAYS))(
  'the proxy answers the commands of %s in the same way as Redis',
  async (_, replay) => {
    const expected = await play(REDIS_PORT, replay)
    expect(await play(proxy.port, replay)).toEqual(expected)
  },
)
