/**
 * Tests `ConsistentHashRing` as a standalone library: which member owns a key, how evenly keys are spread, and how few
 * keys move after a change.
 */

import { describe, expect, it } from 'vitest'
import { ConsistentHashRing, type RingMember } from '../../../src/topology/placement/hash-ring.ts'

const members = (count: number, more: (i: number) => Partial<RingMember> = () => ({})): RingMember[] =>
  Array.from({ length: count }, (_, i) => ({ id: `node-${i}`, ...more(i) }))
const keys = (count: number): string[] => Array.from({ length: count }, (_, i) => `key ${i}`)

function counts(owners: readonly (readonly string[])[], ids: readonly string[]): number[] {
  return ids.map((id) => owners.filter((list) => list.includes(id)).length)
}

describe('a ring', () => {
  it('assigns a key to the same members regardless of the order of the member list', () => {
    const list = members(7)
    const one = new ConsistentHashRing(list)
    const other = new ConsistentHashRing([...list].reverse())
    for (const key of keys(500)) expect(other.owners(key, 3)).toEqual(one.owners(key, 3))
  })

  it('moves keys only to the new member when a member is added', () => {
    const list = members(8)
    const before = new ConsistentHashRing(list.slice(0, 7))
    const after = new ConsistentHashRing(list)
    let moved = 0
    for (const key of keys(2000)) {
      const [owner] = after.owners(key)
      if (owner === before.owners(key)[0]) continue
      expect(owner).toBe('node-7')
      moved++
    }
    expect(moved / 2000).toBeGreaterThan(0.08)
    expect(moved / 2000).toBeLessThan(0.17)
  })

  it('chooses owners from distinct zones while unused zones remain', () => {
    const ring = new ConsistentHashRing(members(6, (i) => ({ zone: `zone ${i % 2}` })))
    const zone = (id: string): number => Number(id.at(-1)) % 2
    for (const key of keys(200)) {
      const owners = ring.owners(key, 3)
      expect(new Set(owners).size).toBe(3)
      expect(new Set(owners.slice(0, 2).map(zone)).size).toBe(2)
    }
    expect(ring.owners('x', 9)).toHaveLength(6)
  })

  it('assigns keys in proportion to the weights of the members', () => {
    const ring = new ConsistentHashRing(members(3, (i) => ({ weight: i + 1 })))
    const owners = keys(6000).map((key) => ring.owners(key))
    const [one, two, three] = counts(owners, ['node-0', 'node-1', 'node-2']) as [number, number, number]
    expect(one / 1000).toBeCloseTo(1, 0)
    expect(two / 2000).toBeCloseTo(1, 0)
    expect(three / 3000).toBeCloseTo(1, 0)
  })

  it('keeps the number of replicas and primaries per member within the load factor', () => {
    const ring = new ConsistentHashRing(members(5), { loadFactor: 1.02 })
    const placed = ring.place(keys(1000), 2)
    const ids = members(5).map(({ id }) => id)
    expect(Math.max(...counts(placed, ids))).toBeLessThanOrEqual(408)
    expect(
      Math.max(
        ...counts(
          placed.map((list) => list.slice(0, 1)),
          ids,
        ),
      ),
    ).toBeLessThanOrEqual(204)
  })

  it('uses a custom hash function', () => {
    const ring = new ConsistentHashRing(members(3), { hash: (text) => (text.startsWith('node-2') ? 5 : 9) })
    expect(ring.owners('key', 3)).toEqual(['node-0', 'node-1', 'node-2'])
  })

  it.each([
    [() => new ConsistentHashRing(members(1), { virtualNodes: 100 }), 'use 150 to 256'],
    [() => new ConsistentHashRing(members(1), { loadFactor: 1 }), 'use 1.01 to 2'],
    [() => new ConsistentHashRing([{ id: 'a' }, { id: 'a' }]), 'share an id'],
    [() => new ConsistentHashRing([{ id: 'a', weight: 0 }]), 'weight of a is 0'],
  ])('refuses an option that is out of range (case %#)', (make, said) => {
    expect(make).toThrow(said)
  })

  it('returns no owners if it has no members', () => {
    expect(new ConsistentHashRing([]).owners('key', 3)).toEqual([])
    expect(new ConsistentHashRing([]).place(['key'], 3)).toEqual([[]])
  })
})

describe('adding and removing nodes', () => {
  const ids = ['a:7401', 'b:7401', 'c:7401', 'd:7401']
  const all = keys(4000)
  const placed = (ring: ConsistentHashRing): (string | undefined)[] => all.map((key) => ring.getNode(key))

  it('an added node takes its share of the keys, and no others move', () => {
    const ring = new ConsistentHashRing(ids)
    const before = placed(ring)
    ring.addNode('e:7401')
    const moved = placed(ring).filter((node, i) => node !== before[i])
    expect(new Set(moved)).toEqual(new Set(['e:7401']))
    // The expected share is 800 of the 4,000 keys. With 200 virtual nodes per node, shares vary by about 7 %.
    expect(moved.length).toBeGreaterThan(600)
    expect(moved.length).toBeLessThan(1000)
  })

  it('a node of weight 2 takes twice as many keys', () => {
    const ring = new ConsistentHashRing(ids)
    ring.addNode('e:7401', 2)
    const taken = placed(ring).filter((node) => node === 'e:7401').length
    expect(taken).toBeGreaterThan(1100)
    expect(taken).toBeLessThan(1560)
  })

  it('only the keys of a removed node move, and they return when the node is added again', () => {
    const ring = new ConsistentHashRing(ids)
    const before = placed(ring)
    expect(ring.removeNode('b:7401')).toBe(true)
    expect(ring.removeNode('b:7401')).toBe(false)
    placed(ring).forEach((node, i) => {
      if (before[i] === 'b:7401') expect(node).not.toBe('b:7401')
      else expect(node).toBe(before[i])
    })
    ring.addNode({ id: 'b:7401', weight: 1 })
    expect(placed(ring)).toEqual(before)
    expect(ring.members.map(({ id }) => id)).toEqual(['a:7401', 'c:7401', 'd:7401', 'b:7401'])
  })

  it('`getNodes` returns distinct nodes in distinct zones, starting with the result of `getNode`', () => {
    const ring = new ConsistentHashRing([], { virtualNodes: 150 })
    expect([ring.getNode('k'), ring.getNodes('k', 2)]).toEqual([undefined, []])
    for (const [i, id] of ids.entries()) ring.addNode({ id, zone: i < 2 ? 'east' : 'west' })
    for (const key of all.slice(0, 200)) {
      const nodes = ring.getNodes(key, 3)
      expect(nodes[0]).toBe(ring.getNode(key))
      expect(new Set(nodes).size).toBe(3)
      expect(new Set(nodes.slice(0, 2).map((id) => ids.indexOf(id) < 2)).size).toBe(2)
    }
    expect(ring.getNodes('k', 9)).toHaveLength(4)
  })

  it('a modified ring places keys like a new ring with the same nodes', () => {
    const changed = new ConsistentHashRing(['a', 'x'])
    changed.addNode('b', 3)
    changed.removeNode('x')
    changed.addNode('c')
    const fresh = new ConsistentHashRing([{ id: 'a' }, { id: 'b', weight: 3 }, { id: 'c' }])
    expect(changed.place(all.slice(0, 500), 2)).toEqual(fresh.place(all.slice(0, 500), 2))
  })

  it.each([
    [(ring: ConsistentHashRing) => ring.addNode('a:7401', 2), 'a:7401 is on the ring already'],
    [(ring: ConsistentHashRing) => ring.addNode('e', 0), 'the weight of e is 0; use a number above 0'],
    [(ring: ConsistentHashRing) => ring.addNode(''), 'a node of a ring must be an id'],
    [
      (ring: ConsistentHashRing) => ring.addNode(undefined as unknown as string),
      'a node of a ring must be an id',
    ],
    [
      () => new ConsistentHashRing({ nodes: ids } as unknown as string[]),
      'the members of a ring must be an array',
    ],
  ])('an invalid call throws and leaves the ring unchanged (case %#)', (change, said) => {
    const ring = new ConsistentHashRing(ids)
    const before = placed(ring)
    expect(() => change(ring)).toThrow(said)
    expect(placed(ring)).toEqual(before)
  })
})
