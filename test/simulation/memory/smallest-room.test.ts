/** Tests a node whose other memory, such as the heap of its process, leaves little room for entries. */

import { expect, it, onTestFinished } from 'vitest'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'

const MIB = 1024 * 1024
const LIMIT = 64 * MIB
const PAGE = new Uint8Array(16_000)

async function start() {
  const cluster = await createTestCluster({
    node: { partitionCount: 24, memoryLimitBytes: LIMIT, backlogBytes: 4 * MIB, lendsBacklog: false },
  })
  onTestFinished(() => cluster.close())
  const cache = await cluster.connect({ compression: false, timeout: '10s' })
  let written = 0
  return {
    cluster,
    entries: async () => (await cluster.run(cache.stats())).entries,
    async write(mebibytes: number) {
      for (let done = 0; done < 4 * mebibytes; done++) {
        await cluster.run(Promise.all(Array.from({ length: 16 }, () => cache.set(`page-${written++}`, PAGE))))
        await cluster.time.advance(50)
      }
    },
  }
}

it.for([
  { otherShare: 0.68, leastShare: 0.12 },
  { otherShare: 0.78, leastShare: 0.05 },
  { otherShare: 0.82, leastShare: 0.025 },
])(
  'nodes keep taking writes if other memory takes $otherShare of their limit',
  async ({ otherShare, leastShare }) => {
    const { cluster, entries, write } = await start()
    await write(10)
    for (const { core } of cluster.nodes) core?.memory.add('rest', otherShare * LIMIT)
    await write(4)
    expect((await entries()) * PAGE.length).toBeGreaterThan(leastShare * LIMIT)
  },
)

it.for([0.78, 0.82, 0.9])(
  'an eighth of the limit stays if other memory takes %d of it, and no write is refused',
  async (otherShare) => {
    const { cluster, entries, write } = await start()
    await write(7)
    const before = await entries()
    cluster.nodes[1]?.core?.memory.add('rest', otherShare * LIMIT)
    for (let i = 0; i < 30; i++) {
      await cluster.time.advance(100)
      expect(await entries()).toBe(before)
    }
  },
)
