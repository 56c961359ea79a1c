/** Tests how a restore handles the access rules and the revoked credentials in a backup. */

import { expect, it } from 'vitest'
import { restoreSecurity, type SavedSecurity } from '../../../src/backup/restore-security.ts'
import { rule } from '../../support/clusters/guarded-cluster.ts'

const WEB = rule({ pattern: 'a*', permissions: ['read'], roles: ['web'] })
const OPS = rule({ permissions: ['admin'], roles: ['ops'] })
const MALLORY = { id: 'mallory', untilMs: 0 }
const BACKUP = {
  clusterId: 'old',
  security: { rules: [WEB], revoked: [MALLORY, { id: 'over', untilMs: 5 }] },
}

async function restore(
  rules: SavedSecurity['rules'],
  { clusterId = 'new', dryRun = false, obstacle = '' } = {},
) {
  let given: SavedSecurity | undefined
  const target = {
    security: () => ({ clusterId, rules, revoked: [] }),
    obstacle: () => obstacle || undefined,
    secure: async (saved: SavedSecurity) => {
      given = saved
    },
  }
  return { ...(await restoreSecurity(BACKUP, target, { dryRun, nowMs: 10 })), given }
}

it("a restore applies the backup's access rules and revocations to a cluster that has no rules", async () => {
  expect(await restore([])).toMatchObject({ given: { rules: [WEB], revoked: [MALLORY] }, differences: [] })
  expect(await restore([], { dryRun: true })).toMatchObject({ given: undefined, applied: { length: 2 } })
  const open = await restore([], { obstacle: 'it is open' })
  expect(open).toMatchObject({ given: undefined, applied: [] })
  expect(open.differences[0]).toBe('not applied, because it is open: access rules: 1')
})

it("a restore applies the backup's revocations to a new cluster, but not to the original cluster", async () => {
  expect((await restore([WEB])).given).toEqual({ rules: [], revoked: [MALLORY] })
  expect(await restore([WEB], { clusterId: 'old' })).toMatchObject({
    given: undefined,
    differences: { length: 1 },
  })
})

it("a restore keeps the cluster's access rules if they differ from the backup, and lists the differences", async () => {
  expect(await restore([OPS])).toEqual({
    given: undefined,
    applied: [],
    differences: [
      'only the backup has the rule {"pattern":"a*","permissions":["read"],"roles":["web"]}',
      'only this cluster has the rule {"permissions":["admin"],"roles":["ops"]}',
      'only the backup revokes the credential "mallory"',
    ],
  })
})
