/** Tests that a stream goes on after its responses have exceeded the credit, whatever its transport can buffer. */

import { expect, it } from 'vitest'
import { openOwnCluster } from '../../support/clients/client-on-cluster.ts'

const KIB = 1024
const MIB = 1024 * KIB

it.for([
  [128 * KIB, 64 * KIB],
  [128 * KIB, MIB],
  [4 * MIB, 16 * MIB],
] as const)(
  'reads beyond a credit of %i bytes are answered with a buffer of %i',
  async ([creditBytes, bufferBytes]) => {
    const { cache, run } = await openOwnCluster(
      { compression: false },
      { nodes: 1, node: { creditBytes }, network: { slowShare: 0, bufferBytes, receiveBytes: bufferBytes } },
    )
    const keys = Array.from({ length: 300 }, (_, i) => `k${i}`)
    const value = Buffer.alloc(30_000, 1)
    await run(cache.mset(keys.map((key) => [key, value] as const)))
    const found = await run(Promise.all(keys.map((key) => cache.get<Buffer>(key))))
    expect(found.filter((one) => one?.length === value.length)).toHaveLength(keys.length)
  },
)
