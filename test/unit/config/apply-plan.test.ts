import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { type Applied, type LiveSettings, planOf } from '../../../src/config/apply-plan.ts'
import { resolveClusterConfig } from '../../../src/config/load.ts'
import { withoutRule, withRule } from '../../../src/security/access-rules.ts'
import type { AccessRule } from '../../../src/topology/security-record.ts'

const nodes = [1, 2, 3].map((n) => ({ id: `node${n}`, address: `127.0.0.1:${n}` }))
const fileWith = (more: object): Applied => resolveClusterConfig({ nodes, ...more })

function clusterOf({ access, regions, groups }: Applied): LiveSettings {
  return {
    rules: access,
    regions: regions.map(({ sites: _, ...region }, regionId) => ({ group: 'default', ...region, regionId })),
    groups: groups.map(({ name, replicationFactor: factor }) => ({ name, factor })),
  }
}

describe('applying the access rules of cluster.yaml to a running cluster', () => {
  const rule: fc.Arbitrary<AccessRule> = fc.record({
    pattern: fc.constantFrom('*', 'user:*'),
    regions: fc.shuffledSubarray(['a', 'b']),
    channels: fc.constant([]),
    permissions: fc.shuffledSubarray(['read' as const, 'write' as const], { minLength: 1 }),
    roles: fc.shuffledSubarray(['web', 'batch'], { minLength: 1 }),
  })
  const rules = fc.array(rule, { minLength: 1, maxLength: 4 })
  const grantsOf = (all: readonly AccessRule[]): string[] =>
    all.flatMap(({ pattern, regions, roles, permissions }) =>
      roles.flatMap((role) => permissions.map((may) => `${role} ${may} ${pattern} ${regions.toSorted()}`)),
    )
  const applied = (access: readonly AccessRule[]): Applied => ({ access, regions: [], groups: [] })

  it('changes only the permissions that were edited in the file, even in intermediate steps', async () => {
    await fc.assert(
      fc.property(rules, rules, fc.option(rules, { nil: undefined }), (wanted, used, earlier) => {
        const [now, had, before] = [grantsOf(wanted), grantsOf(used), grantsOf(earlier ?? used)]
        const kept = had.filter((grant) => now.includes(grant) || !before.includes(grant))
        const expected = [...kept, ...now.filter((grant) => !before.includes(grant))]
        const plan = (from: readonly AccessRule[]) =>
          planOf(applied(wanted), clusterOf(applied(from)), earlier && applied(earlier))
        let state: readonly AccessRule[] = used
        for (const step of plan(used)) {
          if (!('rule' in step)) throw new Error(`unexpected step ${step.kind}`)
          state = (step.kind === 'allow' ? withRule : withoutRule)(state, step.rule as AccessRule)
          expect(grantsOf(state)).toEqual(expect.arrayContaining(kept))
          expect([...had, ...expected]).toEqual(expect.arrayContaining(grantsOf(state)))
        }
        expect(new Set(grantsOf(state))).toEqual(new Set(expected))
        expect(plan(state)).toEqual([])
      }),
    )
  })

  it("does not remove the cluster's rules if the file has no rules", () => {
    const before = applied([
      { pattern: '*', regions: [], channels: [], permissions: ['read'], roles: ['web'] },
    ])
    expect(planOf(applied([]), clusterOf(before), before)).toEqual([])
  })
})

describe('applying the regions of cluster.yaml to a running cluster', () => {
  const earlier = fileWith({ regions: { pages: { ttl: '1s' }, old: {} } })

  it('creates a placement group before the region that uses it, and drops no region', () => {
    const wanted = fileWith({
      groups: { two: { factor: 2 } },
      regions: { fresh: { group: 'two', ttl: '2s' } },
    })
    expect(planOf(wanted, clusterOf(earlier))).toMatchObject([
      { kind: 'create group', group: { name: 'two', replicationFactor: 2 } },
      { kind: 'create region', name: 'fresh', group: 'two', settings: { ttlMs: 2000 } },
    ])
  })

  it('keeps changes made through the CLI only if the previous cluster.yaml is given for comparison', () => {
    const used = clusterOf(fileWith({ regions: { pages: { ttl: '1s', policy: 'fifo' } } }))
    const wanted = fileWith({ regions: { pages: {}, old: {} } })
    const altered = { kind: 'alter region', name: 'pages', group: 'default' }
    expect(planOf(wanted, used, earlier)).toEqual([{ ...altered, settings: { ttlMs: 0 } }])
    expect(planOf(wanted, used)).toMatchObject([
      { ...altered, settings: { ttlMs: 0, policy: 'lru' } },
      { kind: 'create region', name: 'old' },
    ])
  })

  describe('in a cluster whose region has minInSync 1 with three copies', () => {
    const [unset, one, two] = [{}, { replication: { minInSync: 1 } }, { replication: { minInSync: 2 } }]
    const used = clusterOf(fileWith(one))

    it.each([undefined, unset, { replication: { factor: 2 } }])(
      'keeps that value if the file sets none (previous file: %j)',
      (before) => expect(planOf(fileWith(unset), used, before && fileWith(before))).toEqual([]),
    )

    it.each([
      [two, undefined],
      [two, unset],
      [unset, one],
    ])('raises that value if the file is %j and the previous file was %j', (wanted, before) => {
      expect(planOf(fileWith(wanted), used, before && fileWith(before))).toEqual([
        { kind: 'alter region', name: 'default', group: 'default', settings: { minInSync: 2 } },
      ])
    })
  })

  it("leaves the default minInSync of a new region to the cluster, whose factor may differ from the file's", () => {
    const used = clusterOf(fileWith({ replication: { factor: 1 } }))
    const [step] = planOf(fileWith({ regions: { pages: {} } }), used)
    expect(step).toMatchObject({ kind: 'create region', name: 'pages' })
    expect(step).not.toHaveProperty('settings.minInSync')
  })

  it('refuses to change an immutable setting, or to require more replicas than there are', () => {
    const used = clusterOf(fileWith({ replication: { factor: 1 }, regions: { pages: {} } }))
    const planFor = (pages: object) => () => planOf(fileWith({ regions: { pages } }), used)
    expect(planFor({ coherent: true })).toThrow('`coherent` of the region pages is fixed')
    expect(planFor({ minInSync: 2 })).toThrow('ringcache group alter default --factor')
  })
})
