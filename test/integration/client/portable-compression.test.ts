/** Tests that clients with lz4-napi share compressed values with clients that lack it. */

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { THIS_BUILD } from '../../harness/processes.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const ADDRESS = '127.0.0.1:26190'

/** Writes values of several sizes under the client's name, and prints which clients' values it reads back intact. */
const PROGRAM = `
  import { isDeepStrictEqual } from 'node:util'
  import { connect } from 'ringcache'
  const cache = await connect(${JSON.stringify({ nodes: [ADDRESS], ...PATIENT })})
  const rows = (length) => Array.from({ length }, (_, id) => ({ id, name: 'Straße ' + id * 7919 }))
  const values = [rows(100), rows(20_000), 'ring'.repeat(5000), Buffer.alloc(1_000_000, 7)]
  const keysOf = (name) => values.map((_, i) => name + i)
  await cache.mset(keysOf(process.argv[1]).map((key, i) => [key, values[i]]))
  for (const name of ['native', 'portable'])
    if (isDeepStrictEqual(await cache.mget(keysOf(name)), values)) console.log(name)
  await cache.close()`

async function writersReadBy(name: string, ...flags: string[]): Promise<string[]> {
  const args = [...flags, '--input-type=module', '--eval', PROGRAM, name]
  return (await promisify(execFile)(process.execPath, args, { cwd: THIS_BUILD })).stdout.trim().split('\n')
}

it('values are the same with and without lz4-napi', async () => {
  const config = {
    nodes: [{ id: 'node1', address: ADDRESS, dataDir: 'none' }],
    log: { level: 'silent' },
  } as const
  await using _node = await CacheNode.start({ config, nodeId: 'node1', isEmbedded: true })
  expect(await writersReadBy('native')).toEqual(['native'])
  expect(await writersReadBy('portable', '--no-addons')).toEqual(['native', 'portable'])
  expect(await writersReadBy('native')).toEqual(['native', 'portable'])
})
