/** Tests that nodes with encryption keys write no user keys, values or tags to disk in plain text. */

import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'
import { resultOf } from '../../support/processes/commands.ts'
import { PATIENT, WAIT_MS_MAX } from '../../support/runner/patience.ts'
import { folderForSuite } from '../../support/runner/temporary-folder.ts'

const PORT = 9470
/**
 * The texts to search for. They share no prefix, because compression would remove a shared prefix and hide the text
 * from the search.
 */
const KNOWN = ['quokka:17', 'Marmalade', 'zeppelins', 'BUTTERFLY', 'hexagonal']

const folder = folderForSuite()

/** Returns the `KNOWN` texts that occur in any file below the folder `place`. */
function found(place: string): string[] {
  const files = readdirSync(place, { recursive: true, withFileTypes: true }).filter((one) => one.isFile())
  expect(files.length).toBeGreaterThan(3)
  const contents = files.map(({ parentPath, name }) => readFileSync(join(parentPath, name)))
  return KNOWN.filter((text) => contents.some((bytes) => bytes.includes(text)))
}

async function store(name: string, encryption: object): Promise<string> {
  const place = join(folder, name)
  const address = `127.0.0.1:${PORT}`
  const config = {
    nodes: [{ id: 'a', address, dataDir: join(place, 'data') }],
    replication: { partitions: 8 },
    snapshots: { interval: '1s' },
    backup: { storage: { type: 'directory', path: join(place, 'backups') } },
    ...encryption,
  }
  await using node = await CacheNode.start({ config, nodeId: 'a', log: silentLog })
  await node.whenServing(WAIT_MS_MAX)
  await using cache = await connect({ ...PATIENT, nodes: [address] })
  await cache.set('quokka:17', 'Marmalade', { tags: 'zeppelins' })
  await cache.set('large', 'BUTTERFLY'.repeat(20_000))
  await cache.set('gone', 'x', { tags: 'hexagonal', grace: '1h', ttl: '1h' })
  await cache.invalidateTags('hexagonal', { mode: 'stale' })
  await resultOf([address], 'backup', 'create', 'one')
  // Wait for two snapshots, because only the second is sure to have begun after the writes above.
  for (const key of ['first', 'second']) {
    const writtenMs = Date.now()
    await cache.set(key, 1)
    await expect.poll(() => node.status().snapshots?.lastMs ?? 0).toBeGreaterThan(writtenMs)
  }
  return place
}

it('with encryption keys, no user data appears in plain text in data directories or backups', async () => {
  const keys = join(folder, 'keys.txt')
  writeFileSync(keys, keysText('k1'))
  // As a control, check that the search finds all texts when encryption is off.
  expect(found(await store('clear', {}))).toEqual(KNOWN)
  expect(found(await store('encrypted', { encryption: { file: keys } }))).toEqual([])
})
