/**
 * Rotates encryption keys as docs/reference/security.md describes, using a key file and `key reencrypt`, while two
 * clients read and write.
 */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/index.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { runCommand } from '../../support/processes/commands.ts'
import { PATIENT, PATIENT_COMMAND, until } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const PORT = 18_520
const ENTRIES = 5000
const ROTATIONS = 2

it('encryption keys are rotated under load without a failed call', async () => {
  const folder = folderForTest()
  const file = join(folder, 'keys.txt')
  writeFileSync(file, keysText('k0'))
  await using cluster = await startNodeCluster(PORT, 3)
  const common = { ...PATIENT, nodes: cluster.addresses } as const
  const encryption = {
    keys: { file },
    required: true,
    refreshInterval: '1s',
    keyRotationInterval: '1s',
  } as const
  await using one = await connect({ ...common, encryption })
  await using other = await connect({ ...common, encryption })
  const keys = Array.from({ length: ENTRIES }, (_, i) => `resting:${i}`)
  await one.mset(keys.map((key) => [key, key] as const))

  let isOver = false
  const load = Promise.allSettled(
    Array.from({ length: 8 }, async (_, worker) => {
      const [writer, reader] = worker % 2 === 0 ? [one, other] : [other, one]
      for (let n = 0; !isOver; n++) {
        const resting = keys[(n * 8 + worker) % ENTRIES] as string
        await writer.set(`busy:${worker}`, n)
        expect(await reader.mget([`busy:${worker}`, resting])).toEqual([n, resting])
        await sleep(10)
      }
    }),
  )
  /** Returns whether `reader` can decrypt a value that `writer` has written. */
  const canRead = async (reader: Cache, writer: Cache): Promise<boolean> => {
    await writer.set('probe', 1)
    const value = await reader.get('probe').catch(() => undefined)
    await writer.delete('probe')
    return value === 1
  }
  const command = ['key', 'reencrypt', '-a', cluster.addresses.join(), ...PATIENT_COMMAND]
  for (let next = 1; next <= ROTATIONS; next++) {
    await using former = await connect({ ...common, encryption: { keys: keysText(`k${next - 1}`) } })
    await using latest = await connect({ ...common, encryption: { keys: keysText(`k${next}`) } })
    writeFileSync(file, keysText(`k${next}`, `k${next - 1}`))
    for (const client of [one, other]) await until(() => canRead(latest, client), 50)
    const { code, stdout } = await runCommand([...command, '--encryption-keys', file, '-o', 'json'])
    expect({ code, ...JSON.parse(stdout) }).toMatchObject({ code: 0, scanned: ENTRIES + 8, failed: 0 })
    writeFileSync(file, keysText(`k${next}`))
    for (const client of [one, other]) await until(async () => !(await canRead(client, former)), 50)
  }
  isOver = true
  expect((await load).filter(({ status }) => status === 'rejected')).toEqual([])

  await using last = await connect({ ...common, encryption: { keys: keysText(`k${ROTATIONS}`) } })
  expect(await last.mget(keys)).toEqual(keys)
  expect(
    await runCommand([...command, 'resting:1'], { RINGCACHE_ENCRYPTION_KEYS: keysText('wrong') }),
  ).toMatchObject({
    code: 3,
    stdout: expect.stringContaining(`encrypted with the key k${ROTATIONS}`),
    stderr: expect.stringContaining('keep the old keys'),
  })
})
