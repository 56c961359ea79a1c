/** Tests `ringcache key hot`, `key big`, `slow`, `client list` and `region advise` against real nodes. */

import { randomBytes } from 'node:crypto'
import { expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { outputOf } from '../../harness/run-command.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { ask } from '../../support/processes/commands.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const PORT = 8496

it('the inspection commands print key and client names with control characters escaped', async () => {
  const cluster = await startNodeCluster(PORT, 3)
  onTestFinished(() => cluster.close())
  const cache = await connect({ ...PATIENT, nodes: cluster.addresses, name: 'web\u001b[2J' })
  onTestFinished(() => cache.close())
  const ringcache = async (...args: string[]) => outputOf(await ask(cluster.addresses, ...args))
  await cache.set('video\n1', randomBytes(10 * 2 ** 20))
  await Promise.all(Array.from({ length: 1500 }, () => cache.get('hot\u001b[2J')))
  const [hot, big, slow, clients, advice, json] = await Promise.all([
    ringcache('key', 'hot', '--threshold', '400'),
    ringcache('key', 'big'),
    ringcache('slow'),
    ringcache('client', 'list'),
    ringcache('region', 'advise'),
    ringcache('region', 'advise', 'default', '--json'),
  ])
  expect(hot).toMatch(/^KEY .*\n"hot\\u001b\[2J" +default +\d+ .* "web\\u001b\[2J"\n$/)
  expect(big).toMatch(/^KEY .*\n"video\\n1" +default +10.0 MiB +\S+\n$/)
  expect(slow).toMatch(/ set +default +"video\\n1" +10.0 MiB +"web\\u001b\[2J" +\d+ /)
  expect(clients).toMatch(/^NAME .*\n"web\\u001b\[2J" +127.0.0.1:\d+ +anyone +direct +\d+ .*\n$/)
  expect(advice).toMatch(
    /^default: More memory would buy nothing.*\n.*SIZE +HIT RATIO\nhalf .*\nnow .* 0\.0% +·+\n/,
  )
  expect(JSON.parse(json)).toMatchObject({ regions: [{ region: 'default', hitRatio: 0 }], missing: [] })
  await expect(ringcache('key', 'hot', '--window', '2h')).rejects.toThrow('Give 1s to 1h')
})
