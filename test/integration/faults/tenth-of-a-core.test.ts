/** Tests nodes with the default failure-detection timeouts when they get only 10 ms of CPU time in every 100 ms. */

import { join } from 'node:path'
import { expect, it } from 'vitest'
import { connectAdmin } from '../../../src/admin/connect.ts'
import { CertificateStore } from '../../../src/cli/commands/cert/certificate-store.ts'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { certificatesOf, type TlsConfig } from '../../../src/config/tls.ts'
import { LOCAL_HOSTS } from '../../harness/certificates.ts'
import { NodeProcesses } from '../../harness/node-processes.ts'
import { PATIENT, until, WAIT_MS_MAX } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'
import { limitToTenthOfCore } from './cpu-quota.ts'

const KEYS = Array.from({ length: 200 }, (_, n) => `key-${n}`)

async function write(cache: Cache, value: string): Promise<void> {
  await Promise.all(KEYS.map((key) => cache.set(key, value)))
}

async function valuesOf(cache: Cache): Promise<Set<unknown>> {
  return new Set(await Promise.all(KEYS.map((key) => cache.get(key))))
}

it('three TLS nodes survive a node crash and restart, even when each node gets only 10% of a core', async () => {
  const folder = folderForTest()
  const tls: TlsConfig = {
    mode: 'required',
    clients: 'required',
    ca: join(folder, 'ca.crt'),
    cert: join(folder, '{node}.crt'),
    key: join(folder, '{node}.key'),
  }
  await using processes = new NodeProcesses(7940, 3, { tls })
  const store = new CertificateStore(tls, true)
  await store.createAuthority('test')
  await store.issue({ name: 'application', units: ['admin'] }, 30)
  for (const { id } of processes.nodes) await store.issue({ name: id, hosts: LOCAL_HOSTS }, 30)
  for (const { id } of processes.nodes) limitToTenthOfCore(processes.start(id))

  const client = {
    nodes: processes.addresses,
    tls: certificatesOf(tls, 'application'),
    connectTimeout: WAIT_MS_MAX,
  }
  await using cache = await connect({ ...PATIENT, ...client })
  await write(cache, 'first')
  expect(await valuesOf(cache)).toEqual(new Set(['first']))

  // Kill node1, which is the coordinator.
  await processes.kill('node1')
  expect(await valuesOf(cache)).toEqual(new Set(['first']))
  await write(cache, 'second')

  limitToTenthOfCore(processes.start('node1'))
  await using admin = await connectAdmin(client)
  // Treat an error as "not safe yet", because the call may time out while the nodes are busy.
  const isSafe = (): Promise<boolean> =>
    admin.checkSafe().then(
      ({ safe }) => safe,
      () => false,
    )
  await until(isSafe, 1000)
  expect(await valuesOf(cache)).toEqual(new Set(['second']))
})
