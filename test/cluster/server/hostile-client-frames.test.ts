/**
 * Feeds the nodes of a cluster on virtual time many frames that no honest client would send. Most of the frames have a
 * valid header. No client other than the sender may be affected.
 */

import { describe, expect, it } from 'vitest'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import { TestCluster } from '../../../src/testing/test-cluster.ts'
import { resolveTestRegions } from '../../../src/testing/test-regions.ts'
import { Status } from '../../../src/wire/results.ts'
import { recreateRegion } from '../../simulation/harness/recreated-region.ts'
import { mutated, noise } from '../../support/generators/hostile-bytes.ts'
import { DirectStream } from '../../support/protocol/direct-stream.ts'
import { RawClient } from '../../support/protocol/raw-client.ts'
import { helloBody, REQUEST_HEADER_BYTES, RequestMaker } from '../../support/protocol/valid-requests.ts'
import { sized } from '../../support/runner/test-size.ts'
import { LogWitness } from '../../support/workloads/log-witness.ts'

const FRAMES = Number(process.env['HOSTILE_FRAMES'] ?? sized(1000, 350_000))
const SEED = Number(process.env['HOSTILE_SEED'] ?? 20_240_101)
const BATCH = 2500
const PARTITIONS = 8
/** The error codes with which a node may end a stream that carried bad frames. */
const REFUSALS = new Set(['PROTOCOL_ERROR', 'VERSION_MISMATCH', 'WRONG_CLUSTER', 'OVERLOADED', 'CLOSED'])

interface Hostile {
  readonly core: NodeCore
  readonly stream: DirectStream
}

describe('a node that is sent hostile frames', () => {
  it(`works normally after ${FRAMES} hostile frames`, async () => {
    const random = new SeededRandom(SEED)
    const witness = new LogWitness()
    const cluster = new TestCluster({
      seed: SEED,
      log: witness.log,
      node: {
        partitionCount: PARTITIONS,
        backlogBytes: 4 * 1024 * 1024,
        memoryLimitBytes: 256 * 1024 * 1024,
        regions: resolveTestRegions(
          [{}, { name: 'small', maxEntries: 40, ttlMs: 200 }, { name: 'rows', write: 'behind' }],
          3,
        ).map((one) => (one.write ? { ...one, maxPendingBytes: 4000 } : one)),
      },
    })
    await cluster.start()
    const honest = new RawClient(
      cluster.network.dialer(cluster.clientHost('honest')),
      cluster.nodes[0]?.address ?? '',
      'a0a0a0a0a0a0a0a0',
    )
    const maker = new RequestMaker(random, { keys: 48, partitions: PARTITIONS, regions: 3 })
    const open = (core: NodeCore): Hostile => {
      const stream = new DirectStream({ onlyErrors: true })
      stream.handler = core.accept('cache', stream, { address: 'hostile' })
      return { core, stream }
    }
    // The HELLO frames of a fixed set of sessions, from which each new stream picks at random.
    const hellos = Array.from({ length: 64 }, (_, i) =>
      helloBody(`0000000000000${(i + 0x100).toString(16)}`, i % 5 < 2 ? 'bulk' : 'operations'),
    )
    const greet = (one: Hostile): void => {
      one.stream.handler?.frame(hellos[integerBetween(random, 0, hellos.length - 1)] as Uint8Array)
    }
    let pastHeader = 0
    let refused = 0
    const unexpected = new Set<string>()
    const cores = cluster.nodes.map((node) => node.core as NodeCore)
    const openAndGreet = (core: NodeCore): Hostile => {
      const one = open(core)
      greet(one)
      return one
    }
    const hostile = cores.flatMap((core) => [openAndGreet(core), openAndGreet(core)])

    const { stackTraceLimit } = Error
    for (let sent = 0; sent < FRAMES;) {
      // Turn stack traces off. Each bad frame creates an error, and capturing their stacks would dominate the run time.
      Error.stackTraceLimit = 0
      for (let i = 0; i < BATCH; i++) {
        const at = integerBetween(random, 0, hostile.length - 1)
        let one = hostile[at] as Hostile
        if (one.stream.closed) {
          if (one.stream.error !== undefined) {
            refused++
            if (!REFUSALS.has(one.stream.error.code)) unexpected.add(String(one.stream.error))
          }
          one.stream.hangUp()
          one = open(one.core)
          hostile[at] = one
          if (uniform(random) < 0.2) {
            // Corrupt the HELLO frame of some streams, so that they fail in the handshake.
            one.stream.handler?.frame(
              mutated(random, helloBody('00000000000000ff'), uniform(random) < 0.8 ? 7 : 0),
            )
            sent++
            continue
          }
          greet(one)
        }
        if (one.stream.paused) continue
        const dice = uniform(random)
        const handler = one.stream.handler
        if (dice < 0.75) {
          handler?.frame(mutated(random, maker.request(), REQUEST_HEADER_BYTES))
          pastHeader++
        } else if (dice < 0.85) {
          handler?.frame(maker.request())
        } else if (dice < 0.93) {
          handler?.frame(mutated(random, maker.request()))
        } else if (dice < 0.96) {
          handler?.frame(uniform(random) < 0.5 ? maker.cancel() : mutated(random, maker.cancel(), 1))
        } else if (dice < 0.99) {
          handler?.frame(noise(random, 200))
        } else {
          const large = uniform(random) < 0.03
          const bytes = large ? integerBetween(random, 65_537, 140_000) : integerBetween(random, 0, 300)
          for (const body of maker.uploaded(bytes)) {
            handler?.frame(uniform(random) < 0.3 ? mutated(random, body, 5) : body)
          }
        }
        sent++
      }
      Error.stackTraceLimit = stackTraceLimit
      await cluster.time.advance(30)
      expect(witness.bugs).toEqual([])
    }
    expect([...unexpected]).toEqual([])
    expect(refused).toBeGreaterThan(FRAMES / 20)
    expect(pastHeader).toBeGreaterThan(FRAMES / 2)

    // The honest client's stream has stayed open throughout, and the node still serves that client.
    expect(honest.ended).toBe(false)
    let served = 0
    for (let i = 0; i < 30; i++) {
      const result = await cluster.time.until(honest.set(`honest-${i}`, new Uint8Array(3)))
      if (result.status === Status.ok) served++
      else expect(result.error?.code).toBe('NOT_PRIMARY')
    }
    expect(served).toBeGreaterThan(3)

    for (const one of hostile) one.stream.hangUp()
    await cluster.time.advance(3000)
    expect(witness.bugs).toEqual([])
    for (const core of cores) {
      const status = core.status()
      expect(status.sessions).toBe(core === cores[0] ? 1 : 0)
      expect(status.laggingReplicas).toBe(0)
      expect(core.diverged).toBe(0)
      expect(core.dataPlane?.replicator.largeValuesIn.heldBytes).toBe(0)
    }
    await expectEqualCopies(cluster)
    honest.close()
    for (let i = 0; i < PARTITIONS; i++) clear(cluster, i)
    // Drop and recreate the write-behind region, because that is the only way to remove its unflushed writes here.
    await recreateRegion(cluster, 'rows')
    // Wait until no client can retry any more, so that the nodes forget the sessions.
    await cluster.time.advance(100_000)
    for (const core of cores) {
      const { replicator, engine } = core.dataPlane ?? {}
      for (const replica of replicator?.replicas() ?? []) expect(engine?.entries(replica.partition)).toBe(0)
      expect(replicator?.operations.sessionCount).toBe(0)
      expect(replicator?.operations.heldBytes).toBe(0)
      replicator?.close()
      expect(engine?.stats.largeBytes).toBe(0)
      expect(core.memory.held('backlog')).toBe(0)
    }
    cluster.close()
  })
})

/** Asserts that all copies of each partition have the same sequence number and the same data. */
async function expectEqualCopies(cluster: TestCluster): Promise<void> {
  for (let partition = 0; partition < PARTITIONS; partition++) {
    // Entries still expire, and the record of an expiry takes a few milliseconds to reach all followers.
    const sequences = () =>
      new Set(cluster.nodes.map(({ core }) => core?.dataPlane?.replicator.replica(partition)?.lastSequence))
    for (let ms = 0; ms < 10 && sequences().size > 1; ms++) await cluster.time.advance(1)
    const copies = cluster.nodes.map(({ core }) => {
      const replica = core?.dataPlane?.replicator.replica(partition)
      return {
        sequence: replica?.lastSequence,
        digest: [...(core?.dataPlane?.engine.digest(partition) ?? [])].join(),
        entries: core?.dataPlane?.engine.entries(partition),
      }
    })
    expect(copies[0]?.sequence).toBeGreaterThan(0)
    expect(copies[1]).toEqual(copies[0])
    expect(copies[2]).toEqual(copies[0])
  }
}

/** Clears the first two regions of a partition, as an honest client would. */
function clear(cluster: TestCluster, partition: number): void {
  for (const node of cluster.nodes) {
    const replica = node.core?.dataPlane?.replicator.replica(partition)
    if (node.core === undefined || replica?.role !== 'primary') continue
    const stream = new DirectStream()
    stream.handler = node.core.accept('cache', stream, { address: 'honest' })
    stream.handler.frame(helloBody(`00000000000000${partition}c`))
    for (const region of [0, 1]) {
      stream.handler.frame(
        Uint8Array.from([0x02, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0x21, 0, region, 0, partition, 0, 0]),
      )
    }
  }
}
