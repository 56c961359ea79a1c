/**
 * Tests commands that find their cluster through a configuration file. These commands check the cluster's name, and
 * `cluster apply` changes the cluster to match the file.
 */

import dns from 'node:dns/promises'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { stringify } from 'yaml'
import { connectAdmin } from '../../../src/admin/connect.ts'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { hashOfToken, newToken } from '../../../src/security/tokens.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { runCommand } from '../../support/processes/commands.ts'
import { PATIENT, PATIENT_COMMAND } from '../../support/runner/patience.ts'
import { folderForSuite } from '../../support/runner/temporary-folder.ts'

const PORT = 24_710
const ADDRESS = `127.0.0.1:${PORT}`
const TOKENS = { admin: newToken(new SeededRandom(1)), web: newToken(new SeededRandom(2)) }
const SHOP = {
  name: 'shop',
  auth: {
    tokens: Object.entries(TOKENS).map(([name, token]) => ({
      name,
      hash: hashOfToken(token),
      roles: [name],
    })),
  },
  access: [{ pattern: '*', permissions: ['read', 'write'], roles: ['web'] }],
}

const folder = folderForSuite()
let cluster: NodeCluster
let web: Cache

beforeAll(async () => {
  cluster = await startNodeCluster(PORT, 1, SHOP)
  web = await connect({ ...PATIENT, nodes: [ADDRESS], auth: { token: TOKENS.web } })
  await web.set('cart', 1)
})
afterAll(async () => {
  await web?.close()
  await cluster?.close()
})

function fileWith(name: string, config: object): string {
  const file = join(folder, `${name}.yaml`)
  writeFileSync(file, stringify({ nodes: [{ id: 'node1', address: ADDRESS }], ...config }))
  return file
}

function ringcache(line: string, config: object, env: object = {}) {
  const words = [...line.split(' '), '--config', fileWith('cluster', config), ...PATIENT_COMMAND]
  return runCommand(words, { RINGCACHE_TOKEN: TOKENS.admin, ...env })
}

describe('with the configuration of another cluster', () => {
  const refusal = { code: 1, stderr: expect.stringContaining('cluster blog, but the cluster shop answered') }

  it.each([
    'region clear default --yes',
    'key delete cart',
    'region create pages',
    'cluster recover --force --accept-loss',
    'metrics show',
    'status',
  ])('%s is refused', async (line) => {
    expect(await ringcache(line, { name: 'blog' })).toMatchObject(refusal)
    expect(await web.get('cart')).toBe(1)
  })

  it('--address overrides the file, and RINGCACHE_ADDRESS does not', async () => {
    expect((await ringcache(`status --address ${ADDRESS}`, { name: 'blog' })).code).toBe(0)
    expect(await ringcache('status', { name: 'blog' }, { RINGCACHE_ADDRESS: ADDRESS })).toMatchObject(refusal)
  })
})

it('commands check the cluster name only if the configuration sets a name, even if that is the default name', async () => {
  expect((await ringcache('status', {})).code).toBe(0)
  expect((await ringcache('status', { name: 'ringcache' })).code).toBe(1)
})

it.each(['region clear default', 'key delete --match *'])(
  '%s names the cluster when it asks for confirmation',
  async (line) => {
    const { stderr } = await ringcache(line, SHOP)
    expect(stderr).toContain('delete 1 entry from the region default of the cluster shop')
  },
)

describe('cluster apply', () => {
  it('makes a token read-only on an open connection, and creates and alters regions', async () => {
    const edited = {
      ...SHOP,
      access: [{ pattern: '*', permissions: ['read'], roles: ['web'] }],
      groups: { small: { partitions: 4 } },
      regions: { default: { ttl: '1h' }, carts: { group: 'small', write: 'behind' } },
    }
    const steps =
      'deny web to write, keys *\ncreate group small\nalter region default: ttlMs\ncreate region carts\n'
    // `--since` must accept this earlier configuration file, although the file refers to an environment variable that
    // is no longer set.
    const earlier = fileWith('earlier', { ...SHOP, log: { level: `\${GONE}` } })
    expect((await ringcache('cluster apply --dry-run', edited)).stdout).toBe(`${steps}nothing was changed\n`)
    await web.set('cart', 1)
    expect(await ringcache(`cluster apply --since ${earlier}`, edited)).toEqual({
      code: 0,
      stdout: `${steps}applied\n`,
      stderr: '',
    })
    await expect(web.set('cart', 2)).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
    expect(await web.get('cart')).toBe(1)
    expect((await ringcache('cluster apply', edited)).stdout).toBe('there is nothing to apply\n')
  })

  it('with --recorded, makes up for skipped edits of rules, and keeps the changes of commands', async () => {
    const apply = async (...permissions: string[]): Promise<string> => {
      const config = { ...SHOP, access: [{ pattern: '*', permissions, roles: ['web'] }] }
      return (await ringcache(`cluster apply --recorded --since ${fileWith('same', config)}`, config)).stdout
    }
    await apply('read', 'write')
    await ringcache('access allow * --role web --may delete', SHOP)
    expect(await apply('read')).toBe('deny web to write, keys *\napplied\n')
    expect(await apply('read')).toBe('there is nothing to apply\n')
    expect(await apply('read', 'write')).toBe('allow web to write, keys *\napplied\n')
    expect(await web.delete('absent')).toBe(false)
  })

  it('with --recorded, undoes an edit that was applied without a record', async () => {
    const [first, second] = [['read'], ['read', 'write']].map((permissions) => ({
      ...SHOP,
      access: [{ pattern: '*', permissions, roles: ['web'] }],
    })) as [typeof SHOP, typeof SHOP]
    await ringcache('cluster apply --recorded', first)
    await ringcache(`cluster apply --since ${fileWith('first', first)}`, second)
    const { stdout } = await ringcache(
      `cluster apply --recorded --since ${fileWith('second', second)}`,
      first,
    )
    expect(stdout).toBe('deny web to write, keys *\napplied\n')
  })

  it('records the rules of a whole file, so that --recorded does not undo a later revocation', async () => {
    const [first, second] = [['read'], ['read', 'write']].map((permissions) => ({
      ...SHOP,
      access: [{ pattern: '*', permissions, roles: ['web'] }],
    })) as [typeof SHOP, typeof SHOP]
    await ringcache('cluster apply --recorded', first)
    await ringcache('cluster apply', second)
    await ringcache('access deny * --role web --may write', SHOP)
    const { stdout } = await ringcache(
      `cluster apply --recorded --since ${fileWith('second', second)}`,
      second,
    )
    expect(stdout).toBe('there is nothing to apply\n')
  })

  it('does not contact the cluster if the only change is added nodes', async () => {
    const nodes = [1, 2, 3].map((n) => ({ id: `node${n}`, address: `127.0.0.1:${PORT + n}` }))
    const regions = { carts: { write: 'behind' } }
    const line = `cluster apply --since ${fileWith('earlier', { regions })}`
    expect(await ringcache(line, { nodes, regions })).toMatchObject({ code: 0, stderr: '' })
  })

  it('refuses a --since path that is not a configuration file', async () => {
    expect(await ringcache(`cluster apply --since ${folder}`, SHOP)).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('leave out --since'),
    })
  })
})

it.each(['', ' '])('variables with the value "%s" count as unset', async (blank) => {
  const file = join(folder, 'token')
  writeFileSync(file, TOKENS.admin)
  const variables = { RINGCACHE_ADDRESS: blank, RINGCACHE_TOKEN: blank, RINGCACHE_TOKEN_FILE: file }
  expect(await ringcache('status', {}, variables)).toMatchObject({ code: 0, stderr: '' })
})

it('a command asks DNS for no TXT record, since that query would keep the process alive', async () => {
  const resolveTxt = vi.spyOn(dns, 'resolveTxt').mockResolvedValue([])
  await using admin = await connectAdmin({
    ...PATIENT,
    nodes: [`localhost:${PORT}`],
    auth: { token: TOKENS.admin },
  })
  await admin.getDistribution()
  expect(resolveTxt).not.toHaveBeenCalled()
})
