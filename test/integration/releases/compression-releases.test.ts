/** Tests that version 1.2.0, which always uses lz4-napi, shares compressed values with clients that lack it. */

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { buildRelease, hasCommit, RELEASES } from '../../harness/earlier-release.ts'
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
  for (const name of ['native', 'portable', 'earlier'])
    if (isDeepStrictEqual(await cache.mget(keysOf(name)), values)) console.log(name)
  await cache.close()`

async function writersReadBy(name: string, cwd: string, ...flags: string[]): Promise<string[]> {
  const args = [...flags, '--input-type=module', '--eval', PROGRAM, name]
  return (await promisify(execFile)(process.execPath, args, { cwd })).stdout.trim().split('\n')
}

it.runIf(hasCommit(RELEASES.withoutRelays))('values are the same with and without lz4-napi', async () => {
  const config = {
    nodes: [{ id: 'node1', address: ADDRESS, dataDir: 'none' }],
    log: { level: 'silent' },
  } as const
  await using _node = await CacheNode.start({ config, nodeId: 'node1', isEmbedded: true })
  const portable = (): Promise<string[]> => writersReadBy('portable', THIS_BUILD, '--no-addons')
  expect(await writersReadBy('native', THIS_BUILD)).toEqual(['native'])
  expect(await portable()).toEqual(['native', 'portable'])
  expect(await writersReadBy('earlier', buildRelease(RELEASES.withoutRelays))).toEqual([
    'native',
    'portable',
    'earlier',
  ])
  expect(await portable()).toEqual(['native', 'portable', 'earlier'])
})
