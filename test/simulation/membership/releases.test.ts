/**
 * Tests a cluster that mixes nodes of two releases: the previous release, and this one, which adds a feature level.
 * Nodes switch releases in any order, die, and are cut off from each other. These invariants are checked after
 * every event:
 *
 * 1. No node has received a message that its release cannot read.
 * 2. The feature level of the topology never falls.
 * 3. Each process in the topology, unless it is `gone`, supports the topology's feature level.
 *
 * In the end all nodes run the current release. The level must then be raised, all data replicated, and every
 * acknowledged write present.
 */

import { afterEach, describe, expect, it } from 'vitest'
import { levelOfMessage } from '../../../src/control/links/message-level.ts'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import { compareVersions, type Version } from '../../../src/kernel/ids.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { createTestCluster, TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { levelOf } from '../../../src/topology/feature-levels/features.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { type LevelRange, SUPPORTED_LEVELS } from '../../../src/wire/feature-levels.ts'
import { decodeControl } from '../../../src/wire/peers/control-frames.ts'
import { isFull, sized } from '../../support/runner/test-size.ts'
import { unhealed } from '../harness/healing.ts'

const SEEDS = 8
const STEPS = 14
/**
 * The time that the test allows for raising the feature level. It exceeds the time that the cluster waits for the last
 * node to announce support for the new level.
 */
const SETTLE_MS = 15_000
/** The feature levels that version 1.5.0 announces. */
const PREVIOUS: LevelRange = { min: 1, max: SUPPORTED_LEVELS.min }

let running: TestCluster | undefined

afterEach(() => {
  running?.close()
  running = undefined
})

/** A test cluster in which each node can run a different release. */
class Releases {
  readonly cluster: TestCluster
  readonly violations = new Set<string>()
  /** The reasons that nodes have logged for refusing streams. */
  readonly reasons = new Set<string>()
  /** The time at which the feature level was last raised. */
  raisedMs = 0
  /** The feature levels that each process supports, keyed by its incarnation. */
  readonly #levels = new Map<string, LevelRange>()
  readonly #running = new Map<string, LevelRange>()
  #next: LevelRange = PREVIOUS
  #epoch = 0
  #level = PREVIOUS.max

  constructor(seed: number) {
    const next = (): LevelRange => this.#next
    const warn = (_message: string, fields?: object): void => {
      if (fields !== undefined && 'reason' in fields) this.reasons.add(String(fields.reason))
    }
    this.cluster = new TestCluster({
      seed,
      log: { ...silentLog, warn },
      node: {
        get featureLevels() {
          return next()
        },
      },
    })
    running = this.cluster
    const { network, time } = this.cluster
    const { onDelivery } = network
    network.onDelivery = (from, to, body) => {
      onDelivery?.(from, to, body)
      this.#checkFrame(to, body)
    }
    time.afterEvent = () => this.#checkRecords()
  }

  get nodes(): readonly TestNode[] {
    return this.cluster.nodes
  }

  get level(): number {
    return this.#level
  }

  /** Starts a cluster on the earlier release, and upgrades its nodes to the current release one by one. */
  static async upgraded(seed: number): Promise<Releases> {
    const releases = new Releases(seed)
    const { cluster, nodes } = releases
    for (const node of nodes) releases.start(node, PREVIOUS)
    await cluster.waitFor(() => cluster.isServing())
    for (const node of nodes) {
      cluster.killNode(node)
      releases.start(node, SUPPORTED_LEVELS)
      await cluster.waitFor(() => unhealed(cluster).length === 0, 60_000)
    }
    return releases
  }

  start(node: TestNode, levels: LevelRange, disk: 'kept' | 'empty' = 'kept'): void {
    this.#next = levels
    this.#running.set(node.host.name, levels)
    this.cluster.startNode(node, { disk })
    this.#levels.set(node.core?.incarnation ?? '', levels)
  }

  #checkFrame(to: string, body: Uint8Array): void {
    const levels = this.#running.get(to)
    const type = body[0] ?? 0
    if (levels === undefined || levels.max >= SUPPORTED_LEVELS.max || !isControl(type)) return
    const message = decodeControl(type, new ByteReader(body, 1))
    if (levelOfMessage(message) > levels.max)
      this.violations.add(`${to} got ${message.kind} of a later level`)
  }

  #checkRecords(): void {
    for (const { core } of this.nodes) {
      const topology = core?.control.topology
      if (topology !== undefined && topology.epoch > this.#epoch) this.#checkRecord(topology)
    }
  }

  #checkRecord(topology: Topology): void {
    const level = levelOf(topology)
    if (level < this.#level) this.violations.add(`the level fell to ${level} in epoch ${topology.epoch}`)
    if (level > this.#level) this.raisedMs = this.cluster.time.monotonicMs()
    this.#epoch = topology.epoch
    this.#level = level
    for (const { nodeId, incarnation, state } of topology.nodes) {
      const { max } = this.#levels.get(incarnation) ?? PREVIOUS
      if (state !== 'gone' && max < level)
        this.violations.add(`${nodeId} is a member at level ${level}, and supports ${max}`)
    }
  }
}

function isControl(type: number): boolean {
  return (type >= 0x30 && type <= 0x39) || (type >= 0xb0 && type <= 0xb9)
}

/** Randomly restarts nodes with either release, and cuts links between nodes. */
async function disturb(releases: Releases, random: SeededRandom): Promise<void> {
  const { cluster, nodes } = releases
  const { network, time } = cluster
  for (let step = 0; step < STEPS; step++) {
    const node = nodes[integerBetween(random, 0, nodes.length - 1)] as TestNode
    const dice = uniform(random)
    if (dice < 0.25) {
      const other = nodes[(nodes.indexOf(node) + 1) % nodes.length] as TestNode
      network.cut(node.host.name, other.host.name)
      await time.advance(integerBetween(random, 10, 4000))
      network.heal(node.host.name, other.host.name)
    } else {
      if (dice < 0.6) await cluster.run(cluster.stopNode(node))
      else cluster.killNode(node)
      await time.advance(integerBetween(random, 0, 1000))
      // The chance that a node restarts with the current release grows with each step.
      const isUpgraded = uniform(random) < 0.3 + step / STEPS
      const disk = uniform(random) < 0.1 ? 'empty' : 'kept'
      releases.start(node, isUpgraded ? SUPPORTED_LEVELS : PREVIOUS, disk)
    }
    await time.advance(integerBetween(random, 0, uniform(random) < 0.3 ? SETTLE_MS : 3000))
  }
}

describe('a cluster of two releases', () => {
  it.runIf(isFull).each(Array.from({ length: SEEDS }, (_, seed) => seed + 1))(
    'is upgraded node by node under faults: seed %i',
    async (seed) => {
      const releases = new Releases(seed)
      const { cluster, nodes } = releases
      const random = new SeededRandom(seed)
      for (const node of nodes) releases.start(node, PREVIOUS)
      await cluster.waitFor(() => cluster.isServing())
      await disturb(releases, random)
      for (const node of nodes) {
        cluster.killNode(node)
        releases.start(node, SUPPORTED_LEVELS)
        await cluster.waitFor(() => unhealed(cluster).length === 0, 60_000)
      }
      await cluster.waitFor(() => releases.level === SUPPORTED_LEVELS.max, SETTLE_MS)
      await cluster.waitFor(() => unhealed(cluster).length === 0)
      expect([...releases.violations]).toEqual([])
    },
  )

  it('keeps every acknowledged write and fails no call during a graceful rolling upgrade', async () => {
    const releases = new Releases(1)
    const { cluster, nodes } = releases
    for (const node of nodes) releases.start(node, PREVIOUS)
    await cluster.waitFor(() => cluster.isServing())
    const cache = await cluster.connect({ timeout: 5000 })
    const newest = new Map<string, Version>()
    let isOver = false
    const load = (async () => {
      for (let i = 0; !isOver; i++) newest.set(`key-${i % 100}`, await cache.set(`key-${i % 100}`, i))
    })()
    for (const node of nodes) {
      await cluster.run(cluster.stopNode(node))
      expect(releases.level).toBe(PREVIOUS.max)
      releases.start(node, SUPPORTED_LEVELS)
      await cluster.waitFor(() => unhealed(cluster).length === 0, 60_000)
    }
    await cluster.waitFor(() => releases.level === SUPPORTED_LEVELS.max, SETTLE_MS)
    isOver = true
    await cluster.run(load)
    for (const [key, version] of newest) {
      const entry = await cluster.run(cache.getEntry(key))
      expect(entry && compareVersions(entry.version, version)).toBe(0)
    }
    expect([...releases.violations]).toEqual([])
  })

  it('does not raise its feature level while the rebalance is paused or one node is down', async () => {
    const releases = new Releases(1)
    const { cluster, nodes } = releases
    for (const node of nodes) releases.start(node, PREVIOUS)
    await cluster.waitFor(() => cluster.isServing())
    const desk = nodes[0]?.core?.admin
    await cluster.run(desk?.propose([{ kind: 'RingPaused', paused: true }]) ?? Promise.reject())
    for (const node of nodes) {
      cluster.killNode(node)
      releases.start(node, SUPPORTED_LEVELS)
      await cluster.waitFor(() => unhealed(cluster).length === 0, 60_000)
    }
    await cluster.time.advance(SETTLE_MS)
    expect(releases.level).toBe(PREVIOUS.max)
    const [first, , last] = nodes as [TestNode, TestNode, TestNode]
    cluster.killNode(last)
    await cluster.run(first.core?.admin.propose([{ kind: 'RingPaused', paused: false }]) ?? Promise.reject())
    await cluster.time.advance(SETTLE_MS)
    expect(releases.level).toBe(PREVIOUS.max)
    releases.start(last, SUPPORTED_LEVELS)
    await cluster.waitFor(() => releases.level === SUPPORTED_LEVELS.max, SETTLE_MS)
  })

  it('tolerates a node that is downgraded while the feature level is being raised', async () => {
    const planned = await Releases.upgraded(1)
    await planned.cluster.waitFor(() => planned.level === SUPPORTED_LEVELS.max, SETTLE_MS)
    planned.cluster.close()
    let raisedMeanwhile = 0
    for (let beforeMs = 0; beforeMs <= 8; beforeMs += sized(8, 1)) {
      // With the same seed, this cluster behaves exactly like `planned` until the fault is injected.
      const releases = await Releases.upgraded(1)
      const { cluster, nodes } = releases
      const { network, time } = cluster
      await time.advance(planned.raisedMs - beforeMs - time.monotonicMs())
      const [driver, back, other] = nodes as [TestNode, TestNode, TestNode]
      // Cut the link between the other two nodes, so that the pending proposal can reach a majority only with the
      // downgraded node.
      network.cut(driver.host.name, other.host.name)
      network.cut(other.host.name, driver.host.name)
      cluster.killNode(back)
      releases.start(back, PREVIOUS)
      await time.advance(1000)
      network.heal(driver.host.name, other.host.name)
      network.heal(other.host.name, driver.host.name)
      await time.advance(SETTLE_MS)
      if (releases.level === SUPPORTED_LEVELS.max) raisedMeanwhile++
      cluster.killNode(back)
      releases.start(back, SUPPORTED_LEVELS)
      await cluster.waitFor(
        () => releases.level === SUPPORTED_LEVELS.max && unhealed(cluster).length === 0,
        60_000,
      )
      expect([...releases.violations]).toEqual([])
      cluster.close()
    }
    expect(raisedMeanwhile).toBeGreaterThan(0)
  })

  it('refuses a node of the earlier release once the feature level was raised, and gives the reason', async () => {
    const releases = new Releases(1)
    const { cluster, nodes } = releases
    for (const node of nodes) releases.start(node, SUPPORTED_LEVELS)
    await cluster.waitFor(() => cluster.isServing())
    expect(releases.level).toBe(SUPPORTED_LEVELS.max)
    const last = nodes[2] as TestNode
    cluster.killNode(last)
    releases.start(last, PREVIOUS)
    await cluster.time.advance(5000)
    expect(last.core?.failure?.message).toMatch(
      `supports ${PREVIOUS.max} at most: upgrade ringcache on node-3`,
    )
    cluster.killNode(last)
    releases.start(last, PREVIOUS, 'empty')
    await cluster.time.advance(5000)
    expect(last.core?.status()).toMatchObject({ state: 'starting' })
    const reasons = [...releases.reasons].filter((reason) => !reason.includes('is still opening its data'))
    expect(reasons).toEqual([
      expect.stringContaining(
        `feature level ${SUPPORTED_LEVELS.max}, node-3 supports ${PREVIOUS.max} at most: upgrade ringcache on node-3`,
      ),
    ])
    expect([...releases.violations]).toEqual([])
  })
})

it('a test cluster refuses to act as a release before the previous one', () => {
  const featureLevels = { min: 1, max: PREVIOUS.max - 1 }
  expect(() => new TestCluster({ node: { featureLevels } })).toThrow(`at least ${PREVIOUS.max}`)
})

it('a new cluster starts at the highest feature level that all its founding nodes support', async () => {
  running = await createTestCluster({ nodes: 3 })
  for (const { core } of running.nodes)
    expect(core?.control.topology?.featureLevel).toBe(SUPPORTED_LEVELS.max)
})
