/**
 * Secures a cluster by following the steps that the commands print, and then wipes the cluster and restores it from a
 * backup.
 */

import { appendFileSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { runCommand } from '../../support/processes/commands.ts'
import { configure } from '../../support/processes/configured-nodes.ts'
import { PATIENT, PATIENT_COMMAND } from '../../support/runner/patience.ts'

const PORT = 17_960

it('restoring a backup brings back the access rules of a cluster that uses TLS and tokens', async () => {
  using setup = configure(PORT, 1, { backup: { storage: { type: 'directory', path: 'backups' } } })
  const config = join(setup.folder, 'cluster.yaml')
  const command = async (...args: string[]) => {
    const ended = await runCommand([...args, '--config', config, ...PATIENT_COMMAND])
    expect(ended, args.join(' ')).toMatchObject({ code: 0 })
    return ended
  }
  const start = async () => {
    const node = await CacheNode.start({ config, nodeId: 'node1', log: silentLog })
    await node.whenServing(PATIENT.connectTimeout)
    return { [Symbol.asyncDispose]: () => node.close() }
  }

  expect((await runCommand(['cert', 'init', '--config', config])).stdout).toContain('ringcache token create')
  const { stdout: token, stderr: steps } = await runCommand(['token', 'create', 'shop', '--role', 'web'])
  appendFileSync(config, steps.slice(steps.indexOf('\nauth:')))
  const ca = join(setup.folder, /RINGCACHE_CA, such as (\S+)\./.exec(steps)?.[1] ?? '')
  const client = (auth: object = { auth: { token: token.trim() } }) =>
    connect({ ...PATIENT, nodes: setup.addresses, tls: { ca }, ...auth })
  {
    await using _ = await start()
    await using shop = await client()
    await shop.set('cart:1', 'tea')
    await expect(client({})).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
    const allowed = await command(
      'access',
      'allow',
      'cart:*',
      '--role',
      'web',
      '--may',
      'read',
      '--region',
      'default,carts',
    )
    expect(allowed.stderr).toContain('the region carts, which does not exist')
    await command('auth', 'revoke', 'mallory')
    await command('backup', 'create', 'one')
  }
  {
    await using _ = await start()
    const { stdout } = await command('backup', 'restore', 'one')
    expect(stdout).toContain('applied: access rules: 1\napplied: revoked credentials: 1')
    await using shop = await client()
    expect(await shop.get('cart:1')).toBe('tea')
    await expect(shop.clear()).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
    expect((await command('auth', 'revoked')).stdout).toContain('mallory')
  }
  writeFileSync(config, readFileSync(config, 'utf8').replace('certificate-or-token', 'required'))
  await using _ = await start()
  await expect(client()).rejects.toMatchObject({
    message: expect.stringContaining('clients: certificate-or-token'),
  })
})
