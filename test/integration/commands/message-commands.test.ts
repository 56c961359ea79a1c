/** Runs the `ringcache message` commands as processes against real nodes. */

import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { startCommand } from '../../harness/run-command.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'

const PORT = 8470

let cluster: NodeCluster
beforeAll(async () => {
  cluster = await startNodeCluster(PORT, 3)
})
afterAll(() => cluster.close())

const ringcache = (...args: readonly string[]) => startCommand(cluster.addresses, 'message', ...args).child

async function publish(...args: readonly string[]): Promise<string> {
  const child = ringcache('publish', ...args)
  let output = ''
  for (const stream of [child.stdout, child.stderr])
    stream?.on('data', (text) => {
      output += text
    })
  await once(child, 'close')
  return output.trim()
}

it('`message tail` prints the messages that `message publish` sends', async () => {
  const tail = ringcache('tail', '--pattern', 'news:*')
  const lines = createInterface({ input: tail.stdout as NodeJS.ReadableStream })[Symbol.asyncIterator]()
  try {
    while ((await publish('news:0', '1')) !== 'sent to 1 subscription');
    expect((await lines.next()).value).toBe('news:0  1')
    await publish('news:1', '{"at":{"$date":"2026-01-01T00:00:00.000Z"}}')
    await publish('news:2', 'a\u001b[2Jtext', '--text')
    expect((await lines.next()).value).toBe('news:1  {"at":{"$date":"2026-01-01T00:00:00.000Z"}}')
    expect((await lines.next()).value).toBe('news:2  "a\\u001b[2Jtext"')
    expect(await publish('news:*', '1')).toContain('the name of a channel has no "*"')
    expect(JSON.parse(await publish('other', '1', '-o', 'json'))).toEqual({
      region: 'default',
      channel: 'other',
      subscriptions: 0,
    })
  } finally {
    tail.kill()
  }
})
