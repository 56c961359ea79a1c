/** Tests switching a cluster to TLS while applications use it, following docs/reference/security.md. */

import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { CertificateStore } from '../../../src/cli/commands/cert/certificate-store.ts'
import { connect } from '../../../src/client/connect.ts'
import { certificatesOf, type TlsConfig } from '../../../src/config/tls.ts'
import { LOCAL_HOSTS } from '../../harness/certificates.ts'
import { THIS_BUILD } from '../../harness/launch.ts'
import { MixedProcesses } from '../../support/processes/mixed-processes.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'
import { WriteLoad } from '../../support/workloads/write-load.ts'

const MORE = { replication: { partitions: 64 } }

describe('a cluster without TLS', () => {
  let folder: string

  beforeEach(() => {
    folder = folderForTest()
  })

  it('switches to TLS node by node, without a failed call or a lost write', async () => {
    const files = {
      ca: join(folder, 'ca.crt'),
      cert: join(folder, '{node}.crt'),
      key: join(folder, '{node}.key'),
    }
    const tls: TlsConfig = { mode: 'required', clients: 'required', ...files }
    await using processes = new MixedProcesses(8150, 3, MORE)
    const restartAll = async (): Promise<void> => {
      for (const id of processes.ids) {
        expect(await processes.stop(id)).toBe(0)
        processes.start(id, THIS_BUILD)
        await processes.safe()
      }
    }
    for (const id of processes.ids) processes.start(id, THIS_BUILD)
    const nodes = processes.addresses
    await using open = await connect({ ...PATIENT, nodes })
    await open.set('probe', 1)
    await processes.safe()
    const before = new WriteLoad(open)

    const store = new CertificateStore(tls, false)
    await store.createAuthority('test')
    for (const name of processes.ids) await store.issue({ name, hosts: LOCAL_HOSTS }, 30)
    for (const name of ['admin', 'application']) await store.issue({ name, units: [name] }, 30)
    processes.configure({ ...MORE, tls: { ...files, mode: 'optional' } })
    await restartAll()

    await using secure = await connect({
      ...PATIENT,
      nodes,
      keyPrefix: 'secure:',
      tls: certificatesOf(tls, 'application'),
    })
    const after = new WriteLoad(secure)
    await before.stop()
    expect([...before.failures]).toEqual([])
    expect(await before.lost(open)).toEqual([])

    processes.configure({ ...MORE, tls })
    await restartAll()
    await after.stop()
    expect([...after.failures]).toEqual([])
    expect(await after.lost(secure)).toEqual([])
    await expect(connect({ ...PATIENT, nodes })).rejects.toMatchObject({
      code: 'UNAUTHENTICATED',
      message: expect.stringContaining('accepts only encrypted connections'),
    })
  })
})
