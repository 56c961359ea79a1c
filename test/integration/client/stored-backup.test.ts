/**
 * Restores a stored backup in the newest format, exactly as a node wrote it. Every later release must restore this
 * backup completely.
 */

import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { resultOf } from '../../support/processes/commands.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'
import { readGolden } from '../../unit/golden/golden-file.ts'

it('a backup of format 5 restores its regions, entries and tags, but no entry whose tag was invalidated', async () => {
  const folder = folderForTest()
  for (const [name, hex] of readGolden('backup-5.txt')) {
    mkdirSync(dirname(join(folder, name)), { recursive: true })
    writeFileSync(join(folder, name), hex, 'hex')
  }
  await using cluster = await startNodeCluster(25_500, 3)
  await using cache = await connect({ ...PATIENT, nodes: cluster.addresses })

  const report = await resultOf(cluster.addresses, 'backup', 'restore', 'monday', '--to', folder)

  expect(report).toMatchObject({ written: 5, damaged: [], refusals: [] })
  expect(await resultOf(cluster.addresses, 'region', 'list')).toMatchObject([
    { name: 'default' },
    { name: 'pages', sizeBytes: 8 * 2 ** 20, policy: 's3-fifo', maxEntryBytes: 2 ** 20 },
  ])
  expect(await cache.region('pages').get('home')).toBe('<h1>Home</h1>')
  // `price:1` must be missing and `price:2` present. Both have the tag `prices`, but only `price:1` was written before
  // that tag was invalidated.
  const keys = ['user:1', 'visits', 'soft', 'price:1', 'price:2']
  expect(await cache.mget(keys)).toEqual([{ name: 'Ada' }, 42, 1, undefined, 2])
  await cache.invalidateTags('prices')
  expect(await cache.mget(keys)).toEqual([{ name: 'Ada' }, 42, 1, undefined, undefined])
})
