/** Tests how operators change the access rules of a running cluster. */

import { afterEach, describe, expect, it } from 'vitest'
import { AccessAdmin } from '../../../src/node/admin/access-admin.ts'
import { ClusterSecurity } from '../../../src/node/backup/security-target.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import type { AccessRuleMessage, ChangeAccessRequest } from '../../../src/wire/services/admin.ts'
import { GuardedCluster, rule } from '../../support/clusters/guarded-cluster.ts'

let guarded: GuardedCluster
afterEach(() => guarded?.cluster.close())

const run = <T>(promise: Promise<T>): Promise<T> => guarded.cluster.run(promise)

function adminOf(node: number): AccessAdmin {
  const core = guarded.cluster.nodes[node]?.core
  if (core === undefined) throw new Error(`node ${node} is down`)
  return new AccessAdmin({
    control: core.admin,
    accessTable: () => core.dataPlane?.access,
    requiresAuthentication: () => core.callers.requiresAuthentication,
  })
}

function change(
  action: ChangeAccessRequest['action'],
  given: Partial<AccessRuleMessage>,
  { node = 0, open = false } = {},
): Promise<readonly AccessRuleMessage[]> {
  const whole = { pattern: '', regions: [], channels: [], permissions: ['read'], roles: ['web'], ...given }
  return run(adminOf(node).changeAccess({ action, rule: whole, open })).then(({ rules }) => rules)
}

describe('access rules', () => {
  it('can be added and removed through any node, and apply on all nodes', async () => {
    guarded = await GuardedCluster.open({ seed: 31 })
    await change('ALLOW', { pattern: 'a*', roles: ['web', 'shop'] })
    await change('ALLOW', { pattern: 'a*', roles: ['shop', 'web'], permissions: ['write'] }, { node: 1 })
    expect(await change('ALLOW', { pattern: '*', roles: ['ops'] }, { node: 2 })).toEqual([
      rule({ pattern: 'a*', roles: ['web', 'shop'], permissions: ['read', 'write'] }),
      rule({ pattern: '*', roles: ['ops'], permissions: ['read'] }),
    ])
    expect(await change('DENY', { pattern: 'a*', roles: ['web'], permissions: ['write'] })).toEqual([
      rule({ pattern: 'a*', roles: ['shop'], permissions: ['read', 'write'] }),
      rule({ pattern: 'a*', roles: ['web'], permissions: ['read'] }),
      rule({ pattern: '*', roles: ['ops'], permissions: ['read'] }),
    ])
    const web = await guarded.connect('web')
    expect(await run(web.get('a'))).toBeUndefined()
    expect(await guarded.codeOf(web.set('a', 1))).toBe('PERMISSION_DENIED')
    const asked = { role: 'web', region: '', isChannel: false }
    expect(await run(adminOf(1).testAccess({ ...asked, permission: 'read', name: 'a1' }))).toMatchObject({
      allowed: true,
      rule: { pattern: 'a*', roles: ['web'] },
    })
    expect(await run(adminOf(1).testAccess({ ...asked, permission: 'write', name: 'a1' }))).toMatchObject({
      allowed: false,
    })
  })

  it('are all kept when several operators add them concurrently', async () => {
    guarded = await GuardedCluster.open({ seed: 32 })
    await Promise.all([0, 1, 2].map((node) => change('ALLOW', { pattern: `k${node}` }, { node })))
    const { rules } = await run(adminOf(0).listAccess())
    expect(rules.map(({ pattern }) => pattern).sort()).toEqual(['k0', 'k1', 'k2'])
  })

  it('cannot all be removed without --open, because a cluster without rules allows everything', async () => {
    guarded = await GuardedCluster.open({ seed: 33 })
    await change('ALLOW', { pattern: 'a*' })
    await expect(change('DENY', { pattern: 'b*' })).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
    await expect(change('DENY', { pattern: 'a*' })).rejects.toMatchObject({
      message: expect.stringContaining('--open'),
    })
    expect(await change('DENY', { pattern: 'a*' }, { open: true })).toEqual([])
    const web = await guarded.connect('web')
    await run(web.set('b', 1))
  })

  it('a new cluster enforces the rules from its configuration from the start', async () => {
    const access = [rule({ pattern: 'a*', permissions: ['read'], roles: ['web'] })]
    guarded = await GuardedCluster.open({ seed: 34, node: { access } })
    const web = await guarded.connect('web')
    expect(await guarded.codeOf(web.get('b'))).toBe('PERMISSION_DENIED')
    await guarded.cluster.waitFor(() =>
      guarded.cluster.nodes.every(({ core }) => core?.dataPlane?.topology.security?.rules.length === 1),
    )
    expect(await change('ALLOW', { pattern: 'b*' })).toHaveLength(2)
    expect(await run(web.get('b'))).toBeUndefined()
  })

  it('restoring a backup with many revoked tokens sets the rules, and a second restore does not replace them', async () => {
    guarded = await GuardedCluster.open({ seed: 38 })
    const core = guarded.cluster.nodes[0]?.core
    if (core === undefined) throw new Error('a node is down')
    const rules = [rule({ pattern: 'a*', permissions: ['read'], roles: ['web'] })]
    const revoked = Array.from({ length: 260 }, (_, i) => ({ id: `token:${i}`, untilMs: 0 }))
    await run(new ClusterSecurity(core).secure({ rules, revoked }))
    const others = [rule({ pattern: 'b*', permissions: ['read'], roles: ['web'] })]
    await run(new ClusterSecurity(core).secure({ rules: others, revoked }))
    expect(core.admin.topology()?.security).toMatchObject({ rules, revoked: { length: revoked.length } })
  })

  it('an invalid rule is refused with advice on how to correct it', async () => {
    guarded = await GuardedCluster.open({ seed: 35 })
    const wrong: readonly [Partial<AccessRuleMessage>, string][] = [
      [{ pattern: 'a*b' }, 'a * inside'],
      [{ pattern: 'a*', permissions: ['raed'] }, 'read, write'],
      [{ pattern: '' }, 'needs a pattern'],
      [{ pattern: 'a*', permissions: ['admin'] }, 'whole cluster'],
      [{ pattern: 'a*', roles: [] }, 'at least one role'],
    ]
    for (const [given, text] of wrong)
      await expect(change('ALLOW', given)).rejects.toMatchObject({
        code: 'INVALID_ARGUMENT',
        message: expect.stringContaining(text),
      })
  })

  it('can change under load, and each call is checked against either the old or the new rules', async () => {
    guarded = await GuardedCluster.open({ seed: 36 })
    const { cluster } = guarded
    await guarded.allow({ pattern: 'a*', permissions: ['read', 'write'], roles: ['web'] })
    const web = await guarded.connect('web')
    let isOver = false
    const wrong: string[] = []
    const counts = { allowed: 0, refused: 0 }
    let isAllowed = true
    /**
     * A counter that is incremented before and after each rule change, so that it is odd while a change is in progress.
     */
    let changes = 0
    const work = async (name: string): Promise<void> => {
      for (let i = 0; !isOver; i++) {
        const [before, allowed] = [changes, isAllowed]
        const code = await web.set(`a${name}${i % 50}`, i).then(
          () => '',
          (error: { code: string }) => error.code,
        )
        counts[code === '' ? 'allowed' : 'refused']++
        if (code !== '' && code !== 'PERMISSION_DENIED') wrong.push(code)
        if (before % 2 === 0 && before === changes && allowed !== (code === ''))
          wrong.push(`${allowed} ${code}`)
      }
    }
    const workers = ['x', 'y', 'z'].map(work)
    for (let round = 0; round < 10; round++) {
      changes++
      isAllowed = !isAllowed
      const pattern = isAllowed ? 'a*' : 'b*'
      await guarded.allow({ pattern, permissions: ['read', 'write'], roles: ['web'] })
      changes++
      await cluster.time.advance(100)
    }
    isOver = true
    await run(Promise.all(workers))
    expect(wrong).toEqual([])
    expect(Math.min(counts.allowed, counts.refused)).toBeGreaterThan(100)
  })
})

it('a cluster without authentication refuses access rules, because they would lock everybody out', async () => {
  const cluster = await createTestCluster({ nodes: 1 })
  const core = cluster.nodes[0]?.core
  if (core === undefined) throw new Error('no node')
  const admin = new AccessAdmin({
    control: core.admin,
    accessTable: () => core.dataPlane?.access,
    requiresAuthentication: () => core.callers.requiresAuthentication,
  })
  const rule = { pattern: 'a*', regions: [], channels: [], permissions: ['read'], roles: ['web'] }
  await expect(admin.changeAccess({ action: 'ALLOW', rule, open: false })).rejects.toMatchObject({
    code: 'INVALID_ARGUMENT',
    message: expect.stringContaining('lock everybody out'),
  })
  cluster.close()
})
