/**
 * Applies random topology changes to a model in which replicas hold writes. For any order of commits, the topology must
 * stay consistent. An in-sync set that takes over must hold every acknowledged write, unless the partition was
 * recovered after data loss.
 */

import assert from 'node:assert/strict'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { Epoch, Incarnation } from '../../../src/kernel/ids.ts'
import type { BrokenRules } from '../../../src/kernel/rule-switch.ts'
import { applyAll } from '../../../src/topology/apply-change.ts'
import { decodeChanges, encodeChanges } from '../../../src/topology/change-codec.ts'
import type { NodeAt, TopologyChange } from '../../../src/topology/changes.ts'
import { decodeTopology, encodeTopology } from '../../../src/topology/codec.ts'
import {
  isUp,
  majorityOf,
  type NodeRecord,
  type PartitionRecord,
  type Topology,
} from '../../../src/topology/topology.ts'
import { isBlocked, isInUnsettledSet, lacksValidSet } from '../../../src/topology/validity.ts'
import { SUPPORTED_LEVELS } from '../../../src/wire/feature-levels.ts'
import { makeTopology, nodeNamed } from '../../support/clusters/topologies.ts'
import { sized } from '../../support/runner/test-size.ts'

type Step = readonly [action: number, a: number, b: number]

/** A model of a cluster, which tracks the numbered writes that each process holds for each partition. */
class World {
  topology: Topology
  readonly broken: BrokenRules | undefined
  /** The writes that each process holds, by process and partition. */
  readonly held = new Map<string, Set<number>>()
  /** Acknowledged writes by partition. */
  readonly acknowledged: Set<number>[]
  /** Maps each partition to the partition epoch in which its primary began to serve. */
  readonly serving: number[]
  /** Maps each partition to the writes that its primary held when it began to serve. */
  readonly begun: Set<number>[]
  /** The primary and the in-sync set that were seen for each partition and partition epoch. */
  readonly primaries = new Map<string, string>()
  promotions = 0
  takeovers = 0
  blocked = 0
  recoveries = 0
  replaced = 0
  #writes = 0
  #starts = 0

  constructor(nodes: number, broken?: BrokenRules) {
    this.topology = makeTopology({ nodes, partitions: 4 })
    this.broken = broken
    this.acknowledged = this.topology.partitions.map(() => new Set())
    this.serving = this.topology.partitions.map(({ partitionEpoch }) => partitionEpoch)
    this.begun = this.topology.partitions.map(() => new Set())
  }

  step([action, a, b]: Step): void {
    const p = a % this.topology.partitions.length
    const partition = this.topology.partitions[p] as PartitionRecord
    const at = b % this.topology.nodes.length
    const node = this.topology.nodes[at]
    if (node === undefined) return
    const late = a % 7 === 0 ? 1 : 0
    const here = { partition: p, partitionEpoch: partition.partitionEpoch - late } as NodeAt
    const member = partition.inSync[b % partition.inSync.length] as number
    const learner = partition.learners[b % Math.max(1, partition.learners.length)]
    const process = { nodeId: node.nodeId, incarnation: node.incarnation }
    switch (action) {
      case 0:
      case 1:
      case 2:
        this.#write(p, b)
        return
      case 3:
      case 4:
        this.#takeOver(p)
        return
      case 5:
        this.commit([{ kind: 'NodeFailed', process }])
        return
      case 6:
        if (node.state !== 'failed') return
        this.commit([{ kind: 'NodeJoined', levelMax: SUPPORTED_LEVELS.max, node: withoutState(node) }])
        return
      case 7:
        // Restarts the node, whether or not it was marked as failed before.
        this.commit([
          {
            kind: 'NodeRestarted',
            levelMax: SUPPORTED_LEVELS.max,
            old: process,
            node: this.#newIncarnation(node.nodeId),
          },
        ])
        return
      case 8:
        this.commit([{ kind: 'LearnerAdded', learners: [{ ...here, node: at }] }])
        return
      case 9:
      case 10:
        this.#promote(p, learner?.node, late)
        return
      case 11:
        if (!this.#serves(p)) return
        this.commit([{ kind: 'InSyncShrunk', members: [{ ...here, node: member }] }])
        return
      case 12:
        if (!this.#serves(p)) return
        // Simulates a handover, in which new writes are paused until the target holds all writes of the primary.
        this.#addWrites(member, p, this.#writesOf(partition.primary, p))
        this.commit([{ kind: 'PrimaryMoved', moves: [{ ...here, node: member }] }])
        return
      case 13:
        this.commit([{ kind: 'ReplicaRemoved', replicas: [{ ...here, node: member }] }])
        return
      case 14:
        this.#settle(p, b)
        return
      case 15:
        this.commit([{ kind: 'NodeLeaving', process, leaving: a % 2 === 0 }])
        return
      case 16:
        this.commit([{ kind: 'NodeRemoved', process }])
        return
      case 17:
        this.commit([
          { kind: 'NodeJoined', levelMax: SUPPORTED_LEVELS.max, node: this.#newIncarnation(`m${b % 3}`) },
        ])
        return
      case 18:
        this.#recover(p)
        return
      case 20:
      case 21:
      case 22:
        // Several of the random action numbers lead to these repair steps, so that repairs happen more often than
        // failures.
        this.#takeOver(p)
        this.#settle(p, b)
        this.#promote(p, learner?.node)
        return
      case 23:
      case 24: {
        const failed = this.topology.nodes.find(({ state }) => state === 'failed')
        if (failed !== undefined)
          this.commit([{ kind: 'NodeJoined', levelMax: SUPPORTED_LEVELS.max, node: withoutState(failed) }])
        return
      }
      case 25:
      case 26:
        this.#silence(p, b)
        return
      default:
        this.commit([
          { kind: 'NodeFailed', process },
          { kind: 'LearnerAdded', learners: [{ ...here, node: member }] },
          { kind: 'RingPaused', paused: a % 2 === 0 },
        ])
    }
  }

  commit(transforms: readonly TopologyChange[]): boolean {
    const before = this.topology
    expect(decodeChanges(encodeChanges(transforms))).toEqual(transforms)
    const { topology, applied } = applyAll(before, transforms, this.broken)
    if (applied === 0) {
      expect(topology).toBe(before)
      return false
    }
    expect(topology.epoch).toBe(before.epoch + 1)
    expect(decodeTopology(encodeTopology(topology, 'node'))).toEqual(topology)
    this.topology = topology
    this.#check(before)
    return true
  }

  /**
   * Returns an acknowledged write that no member of a partition's in-sync set holds, or undefined if there is no such
   * write. Only sets whose members are all up are checked.
   */
  lost(): number | undefined {
    for (const [p, partition] of this.topology.partitions.entries()) {
      if (partition.inSync.some((member) => !isUp(this.topology.nodes[member]?.state))) continue
      const together = new Set(partition.inSync.flatMap((member) => [...this.#writesOf(member, p)]))
      for (const write of this.acknowledged[p] ?? []) if (!together.has(write)) return write
    }
    return undefined
  }

  #check(before: Topology): void {
    const { nodes, partitions } = this.topology
    for (const [p, partition] of partitions.entries()) {
      const { partitionEpoch, primary, inSync, learners } = partition
      assert.equal(inSync[0], primary)
      expect(new Set([...inSync, ...learners.map(({ node }) => node)]).size).toBe(
        inSync.length + learners.length,
      )
      for (const { node } of learners) assert.ok(isUp(nodes[node]?.state))
      // A node that is gone may remain in an in-sync set only if the remaining members cannot take over the partition.
      if (inSync.some((member) => nodes[member]?.state === 'gone') && this.broken === undefined)
        expect(isBlocked(this.topology, partition) || lacksValidSet(this.topology, partition)).toBe(true)
      if (isBlocked(this.topology, partition)) this.blocked++
      const earlier = before.partitions[p] as PartitionRecord
      this.#forget(p, partition, earlier)
      assert.ok(partitionEpoch >= earlier.partitionEpoch)
      const name = `${nodes[primary]?.nodeId}/${nodes[primary]?.incarnation} ${inSync.join()}`
      const key = `${p}/${partitionEpoch}`
      // A partition epoch must always have the same primary and in-sync set, so that no version is used twice.
      assert.equal(this.primaries.get(key) ?? name, name)
      this.primaries.set(key, name)
    }
  }

  /**
   * Discards a node's writes for the partition if the node was just added as a learner, or if the partition record no
   * longer lists the node.
   */
  #forget(p: number, partition: PartitionRecord, earlier: PartitionRecord): void {
    for (const { node, session } of partition.learners)
      if (!earlier.learners.some((one) => one.node === node && one.session === session))
        this.held.delete(this.#key(node, p))
    this.topology.nodes.forEach((_, node) => {
      const named =
        partition.inSync.includes(node) ||
        partition.learners.some((learner) => learner.node === node) ||
        isInUnsettledSet(partition, node)
      if (!named) this.held.delete(this.#key(node, p))
    })
  }

  #serves(p: number): boolean {
    const partition = this.topology.partitions[p] as PartitionRecord
    return this.serving[p] === partition.partitionEpoch && !isBlocked(this.topology, partition)
  }

  /** Performs and acknowledges a write on the primary and just enough followers for a majority. */
  #write(p: number, pick: number): void {
    if (!this.#serves(p)) return
    const { inSync } = this.topology.partitions[p] as PartitionRecord
    const write = ++this.#writes
    const [primary, ...followers] = inSync as [number, ...number[]]
    const from = pick % Math.max(1, followers.length)
    const holders = [primary, ...followers.slice(from), ...followers.slice(0, from)].slice(
      0,
      majorityOf(inSync.length),
    )
    if (holders.some((node) => !isUp(this.topology.nodes[node]?.state))) return
    for (const node of holders) this.#addWrites(node, p, new Set([write]))
    this.acknowledged[p]?.add(write)
  }

  /**
   * Simulates a takeover, in which the primary asks every in-sync member for its log and adopts the longest log. A node
   * that was already the primary continues to serve at once.
   */
  #takeOver(p: number): void {
    const { inSync, primary, partitionEpoch } = this.topology.partitions[p] as PartitionRecord
    if (inSync.some((node) => !isUp(this.topology.nodes[node]?.state))) return
    for (const node of inSync) this.#addWrites(primary, p, this.#writesOf(node, p))
    if (this.serving[p] === partitionEpoch) return
    this.takeovers++
    this.serving[p] = partitionEpoch
    this.begun[p] = new Set(this.#writesOf(primary, p))
  }

  /**
   * Simulates a primary that confirms its in-sync set. The primary copies to a quorum all writes that it held at the
   * start of this epoch. It then commits `Settled`, which lets the partition forget its previous in-sync sets.
   */
  #settle(p: number, pick: number): void {
    if (!this.#serves(p)) return
    const { inSync, partitionEpoch } = this.topology.partitions[p] as PartitionRecord
    const [, ...followers] = inSync
    const from = pick % Math.max(1, followers.length)
    const others = [...followers.slice(from), ...followers.slice(0, from)].slice(
      0,
      majorityOf(inSync.length) - 1,
    )
    if (others.some((node) => !isUp(this.topology.nodes[node]?.state))) return
    for (const node of others) this.#addWrites(node, p, this.begun[p] ?? new Set())
    this.commit([{ kind: 'Settled', partitions: [{ partition: p, partitionEpoch }] }])
  }

  /** Copies all writes of the primary to a learner, and promotes the learner to the in-sync set. */
  #promote(p: number, node: number | undefined, late = 0): void {
    const { learners, partitionEpoch, primary } = this.topology.partitions[p] as PartitionRecord
    const learner = learners.find((one) => one.node === node)
    if (learner === undefined || !this.#serves(p)) return
    this.#addWrites(learner.node, p, this.#writesOf(primary, p))
    const at = { partition: p, partitionEpoch: partitionEpoch - late } as NodeAt
    if (this.commit([{ kind: 'LearnerPromoted', learners: [{ ...at, ...learner }] }])) this.promotions++
  }

  /** Removes one or two silent members from the in-sync set. These members keep their writes. */
  #silence(p: number, pick: number): void {
    const { inSync, partitionEpoch, primary } = this.topology.partitions[p] as PartitionRecord
    const first = pick % 3 === 0 ? (inSync[pick % inSync.length] as number) : primary
    const second = inSync[(inSync.indexOf(first) + 1) % inSync.length] as number
    const silent = pick % 5 === 0 && second !== first ? [first, second] : [first]
    const members = silent.map((node) => ({ partition: p, partitionEpoch, node }))
    const before = this.topology
    if (!this.commit([{ kind: 'SilentRemoved', members }])) return
    this.replaced++
    const after = this.topology.partitions[p] as PartitionRecord
    for (const node of silent) {
      expect(after.inSync).not.toContain(node)
      expect(this.topology.nodes[node]).toBe(before.nodes[node])
    }
    // Removing the same silent members a second time must have no effect.
    expect(this.commit([{ kind: 'SilentRemoved', members }])).toBe(false)
  }

  /** Recovers the partition on its first surviving member, or otherwise on any node that is up. */
  #recover(p: number): void {
    const { partitionEpoch, inSync } = this.topology.partitions[p] as PartitionRecord
    const { nodes } = this.topology
    const survivor = inSync.find((member) => isUp(nodes[member]?.state))
    const node = survivor ?? nodes.findIndex(({ state }) => isUp(state))
    if (node < 0) return
    if (!this.commit([{ kind: 'Recovered', partitions: [{ partition: p, partitionEpoch, node }] }])) return
    this.recoveries++
    this.acknowledged[p] = new Set()
  }

  #newIncarnation(name: string): Omit<NodeRecord, 'state'> {
    return withoutState(nodeNamed(name, `r${++this.#starts}`))
  }

  #key(node: number, p: number): string {
    return `${this.topology.nodes[node]?.nodeId}/${this.topology.nodes[node]?.incarnation as Incarnation}/${p}`
  }

  #writesOf(node: number, p: number): Set<number> {
    return this.held.get(this.#key(node, p)) ?? new Set()
  }

  #addWrites(node: number, p: number, writes: ReadonlySet<number>): void {
    this.held.set(this.#key(node, p), new Set([...this.#writesOf(node, p), ...writes]))
  }
}

function withoutState({ state: _, ...node }: NodeRecord): Omit<NodeRecord, 'state'> {
  return node
}

const steps = fc.array(fc.tuple(fc.nat(27), fc.nat(1000), fc.nat(1000)), { minLength: 40, maxLength: 120 })

describe('random sequences of topology changes', () => {
  it('the topology stays consistent, and no takeover loses an acknowledged write', async () => {
    const seen = { promotions: 0, takeovers: 0, blocked: 0, recoveries: 0, replaced: 0 }
    await fc.assert(
      fc.property(fc.integer({ min: 2, max: 5 }), steps, (nodes, list) => {
        const world = new World(nodes)
        for (const step of list) {
          world.step(step)
          assert.equal(world.lost(), undefined)
        }
        seen.promotions += world.promotions
        seen.takeovers += world.takeovers
        seen.blocked += world.blocked
        seen.recoveries += world.recoveries
        seen.replaced += world.replaced
      }),
      { numRuns: sized(40, 400) },
    )
    expect(Math.min(...Object.values(seen))).toBeGreaterThan(sized(0, 20))
  })

  it('acknowledged writes can be lost if partitions do not remember their previous in-sync sets', async () => {
    const random = await fc.sample(steps, { numRuns: sized(400, 2000), seed: 1 })
    const broken: BrokenRules = new Set(['unsettled-sets'])
    const losing = random.some((list) => {
      const world = new World(5, broken)
      return list.some((step) => {
        world.step(step)
        return world.lost() !== undefined
      })
    })
    expect(losing).toBe(true)
  })
})

describe('promoting a learner to the in-sync set', () => {
  it('succeeds only if the promotion names the epoch in which the learner was added', () => {
    const topology = makeTopology({ nodes: 4 })
    const { partitionEpoch } = topology.partitions[0] as PartitionRecord
    const learners = [{ partition: 0, partitionEpoch, node: 3 }]
    const applied = applyAll(topology, [
      { kind: 'RingPaused', paused: true },
      { kind: 'LearnerAdded', learners },
    ])
    expect(applied.topology.partitions[0]?.learners).toEqual([{ node: 3, session: applied.topology.epoch }])
    const promote = (session: number): number =>
      applyAll(applied.topology, [
        { kind: 'LearnerPromoted', learners: learners.map((one) => ({ ...one, session: session as Epoch })) },
      ]).applied
    expect([promote(1), promote(2), promote(3)]).toEqual([0, 1, 0])
  })
})
