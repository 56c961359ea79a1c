/**
 * Tests access rules on real sockets: how they apply to streams, unary calls and admin calls, and how the admin API
 * changes them.
 */

import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { AdminChannel } from '../../../src/adapters/grpc/admin-channel.ts'
import { adminServiceOf, loadProtos } from '../../../src/adapters/grpc/proto.ts'
import { adminClient } from '../../../src/admin/admin-client.ts'
import { connect } from '../../../src/client/connect.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { hashOfToken, newToken } from '../../../src/security/tokens.ts'
import type { AdminApi } from '../../../src/wire/services/admin.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { runCommand } from '../../support/processes/commands.ts'
import { PATIENT, PATIENT_COMMAND } from '../../support/runner/patience.ts'
import { folderForSuite } from '../../support/runner/temporary-folder.ts'

const FIRST_PORT = 17_690
const ROLES = ['web', 'support', 'admin']
const TOKENS = new Map(ROLES.map((role, i) => [role, newToken(new SeededRandom(i + 1))]))
const tokenOf = (role: string): string => TOKENS.get(role) as string

const folder = folderForSuite()
let cluster: NodeCluster
const channels: AdminChannel[] = []

beforeAll(async () => {
  cluster = await startNodeCluster(FIRST_PORT, 3, {
    auth: { tokens: ROLES.map((role) => ({ name: role, hash: hashOfToken(tokenOf(role)), roles: [role] })) },
    backup: { storage: { type: 'directory', path: join(folder, 'backups') } },
    access: [
      { pattern: 'user:*', permissions: ['read', 'write'], roles: ['web'] },
      { permissions: ['monitor'], roles: ['support'] },
    ],
  })
})
afterAll(async () => {
  for (const channel of channels) channel.close()
  await cluster?.close()
})

function adminAs(role: string): AdminApi {
  const definition = adminServiceOf(loadProtos())
  const channel = new AdminChannel(cluster.addresses[1] as string, definition, undefined, () => tokenOf(role))
  channels.push(channel)
  return adminClient([channel], PATIENT.timeout)
}

it('access rules apply to clients and operators, and rule changes take effect on open connections', async () => {
  await using web = await connect({ ...PATIENT, nodes: cluster.addresses, auth: { token: tokenOf('web') } })
  await web.set('user:1', 'Ada')
  await expect(web.get('order:1')).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
  const [support, admin] = [adminAs('support'), adminAs('admin')]
  expect((await support.status({})).nodes).toBe(3)
  await expect(support.dropRegion({ name: 'x' })).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
  await expect(support.listAccess({})).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })

  // Retry the change, because it is accepted only once every node has announced which release it runs.
  const rule = { pattern: 'order:*', regions: [], channels: [], permissions: ['read'], roles: ['web'] }
  await expect
    .poll(() => admin.changeAccess({ action: 'ALLOW', rule, open: false }).then(({ rules }) => rules.length))
    .toBe(3)
  await expect.poll(() => web.get('order:1').catch(String)).toBeUndefined()
  const asked = { role: 'web', region: '', isChannel: false, permission: 'read', name: 'order:7' }
  expect(await admin.testAccess(asked)).toMatchObject({ allowed: true, rule })
})

const commandAs = (role: string, ...args: string[]) =>
  runCommand([...args, '-a', cluster.addresses.join(), ...PATIENT_COMMAND], {
    RINGCACHE_TOKEN: tokenOf(role),
  })

it('only administrators can grant and revoke permissions with `ringcache access`', async () => {
  const rule = ['cart:*', '--role', 'web', '--may', 'read']
  const question = ['access', 'test', 'web', 'read', 'cart:1']
  expect(await commandAs('web', 'access', 'allow', ...rule)).toMatchObject({ code: 3, stdout: '' })
  expect((await commandAs('admin', 'access', 'allow', ...rule)).stdout).toMatch(/web +read +cart:\*/)
  expect(await commandAs('admin', ...question)).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/^yes/),
  })
  expect(await commandAs('admin', 'access', 'deny', ...rule)).toMatchObject({ code: 0 })
  expect(await commandAs('admin', ...question)).toMatchObject({
    code: 3,
    stdout: expect.stringMatching(/^no/),
  })
})

it.each([
  [
    ['create', 'one'],
    ['restore', 'one'],
  ],
  [
    ['export', '--file', join(folder, 'entries.jsonl')],
    ['import', '--file', join(folder, 'entries.jsonl')],
  ],
])('an entry keeps its role restriction when it is saved with %j and restored', async (save, load) => {
  await using admin = await connect({
    ...PATIENT,
    nodes: cluster.addresses,
    auth: { token: tokenOf('admin') },
  })
  await using web = await connect({ ...PATIENT, nodes: cluster.addresses, auth: { token: tokenOf('web') } })
  const accessControl = { roles: ['support'] }
  await admin.set('user:hidden', 1, { accessControl })
  await admin.set('user:open', 2)
  expect(await commandAs('admin', 'backup', ...save)).toMatchObject({ code: 0 })
  await admin.clear()
  expect(await commandAs('admin', 'backup', ...load)).toMatchObject({ code: 0 })
  expect(await admin.getEntry('user:hidden')).toMatchObject({ value: 1, accessControl })
  expect(await web.mget(['user:hidden', 'user:open'])).toEqual([undefined, 2])
})
