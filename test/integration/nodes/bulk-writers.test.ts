/** Tests that the requests of many busy clients do not displace the entries of a full node. */

import { randomBytes } from 'node:crypto'
import { expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { launch } from '../../harness/launch.ts'
import { configure } from '../../support/processes/configured-nodes.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const VALUE = randomBytes(1000)
const BATCH_SIZE = 500

it('a full node keeps most of its entries while 100 clients write in bulk', {
  timeout: 300_000,
}, async () => {
  using config = configure(9270, 1, {
    replication: { partitions: 16, factor: 1 },
    memory: { limit: '256mb' },
  })
  const { child, ended } = launch(config.start(1), { stdio: ['ignore', 'ignore', 'inherit'] })
  onTestFinished(async () => {
    child.kill('SIGKILL')
    await ended
  })
  const open = () => connect({ nodes: [...config.addresses], ...PATIENT })
  await using cache = await open()
  let written = 0
  const write = async (client: typeof cache, batches: number) => {
    for (let i = 0; i < batches; i++)
      await client.mset(Array.from({ length: BATCH_SIZE }, () => [`key-${written++}`, VALUE] as const))
  }
  await write(cache, 400)
  const { entries: capacity } = await cache.stats()
  expect(capacity).toBeLessThan(written)

  const writers = Array.from({ length: 100 }, async () => {
    await using client = await open()
    await Promise.all([write(client, 5), write(client, 5)])
  })
  let isWriting = true
  const writing = Promise.all(writers).finally(() => {
    isWriting = false
  })
  let fewest = capacity
  const watch = async () => {
    while (isWriting) fewest = Math.min(fewest, (await cache.stats()).entries)
  }
  await Promise.all([writing, watch()])
  expect(fewest / capacity).toBeGreaterThan(0.5)
})
