import { createHash } from 'node:crypto'
import { ConsistentHashRing } from 'ringcache'
import { describe, expect, it } from 'vitest'
import { numbered } from './clusters.ts'

const KEYS = numbered('book', 3000)
const ownersOn = (ring: ConsistentHashRing) => KEYS.map((key) => ring.getNode(key))

describe('a hash ring', () => {
  it.for([150, 256])('spreads keys evenly with %i virtual nodes', (virtualNodes) => {
    const owners = ownersOn(new ConsistentHashRing(['a', 'b', 'c'], { virtualNodes }))
    for (const node of ['a', 'b', 'c'])
      expect(owners.filter((owner) => owner === node).length / KEYS.length).toBeCloseTo(1 / 3, 1)
  })

  it('moves only the keys of a node that is added or removed', () => {
    const ring = new ConsistentHashRing(['a', 'b', 'c'])
    const before = ownersOn(ring)
    ring.addNode('d')
    const grown = ownersOn(ring)
    expect(new Set(grown.filter((owner, i) => owner !== before[i]))).toEqual(new Set(['d']))
    ring.removeNode('a')
    const shrunk = ownersOn(ring)
    expect(shrunk).not.toContain('a')
    expect(new Set(grown.filter((owner, i) => owner !== shrunk[i]))).toEqual(new Set(['a']))
  })

  it('returns distinct nodes for the replicas of a key', () => {
    const ring = new ConsistentHashRing(['a', 'b', 'c'])
    for (const key of KEYS.slice(0, 100)) {
      const [first, second] = ring.getNodes(key, 2)
      expect(first).toBe(ring.getNode(key))
      expect(second).toMatch(/^[abc]$/)
      expect(second).not.toBe(first)
    }
  })

  it('hashes with SHA-256 by default, or with a custom hash function', () => {
    const ownersBy = (algorithm: string) => {
      const hash = (text: string) => createHash(algorithm).update(text).digest().readUIntBE(0, 6)
      return ownersOn(new ConsistentHashRing(['a', 'b', 'c'], { hash }))
    }
    const byDefault = ownersOn(new ConsistentHashRing(['a', 'b', 'c']))
    expect(ownersBy('sha256')).toEqual(byDefault)
    expect(ownersBy('md5')).not.toEqual(byDefault)
  })
})
