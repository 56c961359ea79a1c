/** Tests that `placementOf` locates a key with the same hash that clients and nodes use. */

import { describe, expect, it } from 'vitest'
import { placementOf } from '../../../src/admin/key-placement.ts'
import { DEFAULT_REGION } from '../../../src/control/node-options.ts'
import type { RegionId } from '../../../src/kernel/ids.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'

const topology: Topology = {
  ...makeTopology({ nodes: 4, partitions: 16 }),
  regions: [{ ...DEFAULT_REGION, group: 'default', regionId: 0 as RegionId }],
}

describe('placementOf', () => {
  it("lists the key's replicas, with the primary first", () => {
    const { partition, partitionCount, copies, isBlocked } = placementOf(topology, 'default', 'user:1')
    const { primary, inSync } = topology.partitions[partition] ?? {}
    expect(partitionCount).toBe(16)
    expect(isBlocked).toBe(false)
    expect(copies.map(({ nodeId }) => nodeId).sort()).toEqual(inSync?.map((node) => `n${node}`).sort())
    expect(copies.map(({ role }) => role)).toEqual(['primary', 'backup', 'backup'])
    expect(copies[0]).toEqual({
      nodeId: `n${primary}`,
      address: `n${primary}:7401`,
      role: 'primary',
      isUp: true,
    })
  })

  it('hashes only the part of the key in braces, if there is such a part', () => {
    const of = (key: string): object => {
      const { partition, hashed } = placementOf(topology, 'default', key)
      return { partition, hashed }
    }
    expect(of('cart:{ada}:1')).toEqual(of('{ada}'))
    expect(of('cart:{ada}:1')).toMatchObject({ hashed: 'ada' })
    expect(of('cart:{}:1')).toMatchObject({ hashed: 'cart:{}:1' })
    expect(of('}{a}')).toMatchObject({ hashed: 'a' })
  })

  it('throws for an unknown region or an empty key', () => {
    expect(() => placementOf(topology, 'nope', 'a')).toThrow(
      expect.objectContaining({ code: 'UNKNOWN_REGION' }),
    )
    expect(() => placementOf(topology, 'default', '')).toThrow(
      expect.objectContaining({ code: 'INVALID_ARGUMENT' }),
    )
  })
})
