/**
 * Defines schedules: scripted scenarios that show why each safety rule of the protocol is needed. A schedule fixes
 * which nodes die or are cut off and when values are written, so that harm occurs if the rule is disabled, and not
 * otherwise.
 *
 * Harm is a violated invariant, or a failure that a client or an operator could see, such as a lost acknowledged write,
 * a stale read, or an operation that is applied twice.
 */

import type { PartitionEpoch } from '../../../src/kernel/ids.ts'
import type { BrokenRules, Rule } from '../../../src/kernel/rule-switch.ts'
import { foldDigest } from '../../../src/replication/state/replicas/digests.ts'
import { ReadCode } from '../../../src/wire/operations.ts'
import { setResultOf, shown, text } from '../../support/clusters/cluster-bench.ts'
import type { RawClient, RawResult, WriteFields } from '../../support/protocol/raw-client.ts'
import { ReplicaInvariants } from '../../support/replicas/invariants.ts'
import { ReplicaCluster, type ReplicaClusterOptions } from '../../support/replicas/replica-cluster.ts'
import { contentOf } from '../../support/workloads/version-witness.ts'

export interface Schedule {
  readonly what: string
  /** The safety rules that this scenario tests. Disabling any one of them must make the scenario fail. */
  readonly rules: readonly Rule[]
  /**
   * Runs the scenario with the `broken` rules disabled. Returns a description of the failure, or undefined if nothing
   * went wrong.
   */
  run(broken: BrokenRules | undefined): Promise<string | undefined>
}

/**
 * Builds a fault scenario that runs the replication layer alone, with a single shared topology record in place of
 * consensus. `act` runs once all replicas serve, and returns a description of any failure that it observes.
 */
export function schedule(
  what: string,
  rules: readonly Rule[],
  options: ReplicaClusterOptions,
  act: (bench: RuleBench) => Promise<string | undefined>,
): Schedule {
  return {
    what,
    rules,
    run: async (broken) => {
      const bench = new RuleBench({
        network: { slowShare: 0 },
        ...options,
        ...(broken === undefined ? {} : { brokenRules: broken }),
      })
      try {
        await bench.start()
        const harm = await act(bench)
        return bench.invariants.violations[0] ?? harm
      } finally {
        bench.close()
      }
    },
  }
}

/** A cluster of one partition, whose first primary is machine 0, with its invariants checked after every event. */
export class RuleBench extends ReplicaCluster {
  readonly invariants: ReplicaInvariants
  /** Called after every event. */
  onEvent: (() => void) | undefined

  constructor(options: ReplicaClusterOptions) {
    super(options)
    this.invariants = new ReplicaInvariants(this)
    this.time.afterEvent = () => {
      this.invariants.check()
      this.onEvent?.()
    }
  }

  get record(): (typeof this.register.topology.partitions)[number] {
    const [first] = this.register.topology.partitions
    if (first === undefined) throw new RangeError('no partition')
    return first
  }

  get epoch(): PartitionEpoch {
    return this.record.partitionEpoch
  }

  /** The machine numbers of the replicas in the in-sync set. */
  get inSync(): number[] {
    return this.record.inSync.map((node) => this.machineOf(node))
  }

  serves(at: number): boolean {
    return this.replica(at)?.role === 'primary'
  }

  hasLease(at: number): boolean {
    const replica = this.replica(at)
    const gate = this.nodes[at]?.plane?.replicator.reads
    return replica !== undefined && gate?.hasLease(replica) === true
  }

  /** Returns whether machine `at` would answer a read immediately, relying on its lease. */
  answersAtOnce(at: number): boolean {
    const replica = this.replica(at)
    const gate = this.nodes[at]?.plane?.replicator.reads
    return replica !== undefined && gate?.isCurrent(replica, 'lease') === true
  }

  entriesOf(at: number): number {
    const engine = this.node(at).plane?.engine
    return engine?.hasPartition(0) === true ? engine.entries(0) : 0
  }

  digestOf(at: number): string {
    const engine = this.node(at).plane?.engine
    if (engine === undefined) return 'nothing'
    const { low, high } = foldDigest(engine.digest(0))
    return `${engine.entries(0)} ${low} ${high}`
  }

  /** Returns all entries of machine `at` as a string. Unlike the digest, the string includes the values. */
  contentOf(at: number): string {
    const engine = this.node(at).plane?.engine
    return engine === undefined ? 'nothing' : JSON.stringify([...contentOf(engine, 0)].sort())
  }

  /** Cuts a machine off from the others. */
  isolate(at: number): void {
    for (let other = 0; other < this.hosts.length; other++) if (other !== at) this.cut(at, other)
  }

  /** Crashes machine `at`, which loses its memory, and marks it as failed in the topology. */
  die(at: number): void {
    const dead = this.crash(at)
    if (dead !== undefined) this.fail(dead)
  }

  /** Marks machine `at` as failed in the topology although it is alive, and stops sending it topology updates. */
  holdDead(at: number): void {
    this.fail(this.node(at))
    this.register.reaches = (host) => host.name !== `n${at}`
  }

  /** Makes machine `at` the primary, unless it already is. */
  moveTo(at: number): void {
    const node = this.positionOf(at)
    if (this.primaryOf() !== at)
      this.commit({ kind: 'PrimaryMoved', moves: [{ partition: 0, partitionEpoch: this.epoch, node }] })
  }

  recover(at: number): void {
    const node = this.positionOf(at)
    this.commit({ kind: 'Recovered', partitions: [{ partition: 0, partitionEpoch: this.epoch, node }] })
  }

  addLearner(at: number): boolean {
    const node = this.positionOf(at)
    return this.commit({
      kind: 'LearnerAdded',
      learners: [{ partition: 0, partitionEpoch: this.epoch, node }],
    })
  }

  /**
   * Writes a value, and records the acknowledgement so that the invariants require every later primary to hold the
   * write.
   * @returns whether the write was acknowledged
   */
  async write(client: RawClient, key: string, value: string, fields: WriteFields = {}): Promise<boolean> {
    const result = await this.run(client.set(key, text(value), { timeoutMs: 300, ...fields }))
    return this.noted(result)
  }

  noted(result: RawResult): boolean {
    if (typeof setResultOf(result) !== 'number') return false
    const { reader } = result
    this.invariants.acknowledged({
      partition: 0,
      partitionEpoch: reader.varint(),
      sequence: reader.varint(),
    })
    return true
  }

  async read(at: number, key: string, regionId = 0): Promise<string | undefined> {
    const client = await this.client(at)
    return shown(await this.run(client.get(key, LINEARIZABLE, regionId)))
  }

  /** Makes a linearizable read, and returns its result, or undefined if no result arrives within `limitMs`. */
  async answerWithin(client: RawClient, key: string, limitMs: number): Promise<RawResult | undefined> {
    let answer: RawResult | undefined
    void client.get(key, LINEARIZABLE).then((result) => {
      answer = result
    })
    await this.time.advance(limitMs)
    return answer
  }

  /**
   * Advances time by `limitMs`, during which machine `at` must begin to serve.
   * @returns a description of the failure if machine `other` held a lease while `at` was serving
   */
  async overlaps(at: number, other: number, limitMs = 8000): Promise<string | undefined> {
    let both = false
    for (let i = 0; i < limitMs / 5; i++) {
      await this.time.advance(5)
      both ||= this.serves(at) && this.hasLease(other)
    }
    if (!this.serves(at)) throw new Error(`n${at} does not serve`)
    return both ? `n${at} serves while n${other} holds a lease` : undefined
  }
}

export const LINEARIZABLE: number = ReadCode.linearizable << 2
