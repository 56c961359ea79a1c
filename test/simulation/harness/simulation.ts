/**
 * Runs one simulation: a cluster under random faults, used by real clients. Invariants are checked after every event,
 * and the histories of all keys are checked once the cluster has healed. The seed determines everything, so a failing
 * run can be replayed from its seed alone.
 */

import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { type HistoryOperation, HistoryRecorder } from '../../../src/testing/history.ts'
import { checkLinearizability, describeViolation } from '../../../src/testing/linearizability.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { simulatedStore } from '../../../src/testing/simulated-store.ts'
import { TestCluster } from '../../../src/testing/test-cluster.ts'
import { runTasksAfterReads } from '../../support/protocol/after-read.ts'
import { Application, KeySpace } from './application.ts'
import { ChangeWitness } from './change-witness.ts'
import { Churn } from './churn.ts'
import { CoherentApplication } from './coherent-application.ts'
import { answeredFromTable, type Coverage, noCoverage } from './coverage.ts'
import { DiskWitness } from './disk-witness.ts'
import { Faults } from './faults.ts'
import { unhealed } from './healing.ts'
import { Invariants, LEASE_MAX_MS } from './invariants.ts'
import { LoadingApplication } from './loading-application.ts'
import { lockState } from './lock-state.ts'
import { LOCK_TTL_MS, LockingApplication, LockWitness } from './locking-application.ts'
import { LostMajority } from './lost-majority.ts'
import { loweredLimits } from './lowered-limits.ts'
import { MemoryPressure, PAGES } from './memory-pressure.ts'
import { MessageWitness, MessagingApplication } from './messaging-application.ts'
import { NearReader } from './near-reader.ts'
import { addRemovedNode, ageClient, checkRest, LONG_IDLE_MS } from './old-age.ts'
import { outdatedReads } from './outdated-reads.ts'
import { OVERLAPPING, overlappingClient } from './overlapping-client.ts'
import { before, partitionOfKey } from './partition-history.ts'
import { PARTLY_HEALED_MS_MAX, PartlyHealed, PROBER } from './partly-healed.ts'
import { PathFaults } from './path-faults.ts'
import { PrimitivesApplication } from './primitives-application.ts'
import { GROUPED, misplaced, Regrouping } from './regrouping.ts'
import { RunLog } from './run-log.ts'
import {
  COHERENT,
  HASTY,
  KEPT,
  LOADED,
  LOADED_ID,
  memoryOf,
  type RunOptions,
  regionsOf,
  type Scenario,
  scenarioOf,
} from './scenario.ts'
import { Slowness } from './slowness.ts'
import { TopologyWatch } from './topology-watch.ts'
import { WatchingApplication, WatchWitness } from './watching-application.ts'
import { WholeData } from './whole-data.ts'

export interface SimulationReport {
  readonly seed: number
  readonly violations: readonly string[]
  readonly coverage: Coverage
  readonly errors: ReadonlyMap<string, number>
  readonly history: readonly HistoryOperation[]
  /** A hash of the run's trace. Two runs with the same seed have the same hash. */
  readonly traceHash: string
}

/** The virtual time after which fault injection ends, even if the clients have not made all their calls. */
const RUN_MS_MAX = 60_000
/**
 * How soon after the last fault all partitions must be served and fully replicated again, with no change of replicas in
 * progress.
 */
const HEAL_MS_MAX = 60_000
/** The longest time for which a fault cuts a network route. */
const CUT_MS_MAX = 6000
/** The time limit for filling or rewriting all data of a cluster, which takes minutes on the slowest network. */
const FILL_MS_MAX = 900_000
/** The time allowed from the loss of the voter majority until the lost nodes are replaced. */
const RECOVERY_MS_MAX = 120_000
/**
 * How long the machines stay slow. This is limited because slow machines make the applications, and thus the run, take
 * many times as long.
 */
const SLOW_MS_MAX = 6000
const CHECK_STEPS_MAX = 400_000

export async function simulate(seed: number, options: RunOptions = {}): Promise<SimulationReport> {
  return new Run({ ...scenarioOf(seed, options.limits), ...options.scenario }, options).run()
}

class Run {
  readonly #scenario: Scenario
  readonly #log: RunLog
  readonly #random: SeededRandom
  readonly #cluster: TestCluster
  readonly #coverage: Coverage = noCoverage()
  readonly #recorder: HistoryRecorder
  readonly #invariants: Invariants
  readonly #watch: TopologyWatch
  readonly #keys: KeySpace
  readonly #data: WholeData
  readonly #slowness: Slowness
  readonly #paths: PathFaults | undefined
  readonly #clientHosts = new Set<SimulatedHost>()
  readonly #errors = new Map<string, number>()
  readonly #loaders: LoadingApplication[] = []
  readonly #messengers: MessagingApplication[] = []
  readonly #lockers: LockingApplication[] = []
  readonly #watchers: WatchingApplication[] = []
  readonly #changes = new WatchWitness(() => this.#cluster.time.monotonicMs())
  readonly #locks = new LockWitness((what) => this.#log.violation(what))
  readonly #messages = new MessageWitness(() => this.#cluster.time.monotonicMs())
  readonly #coherentRecorder: HistoryRecorder
  /**
   * The application that uses the placement group created during the faults. `#groupedRecorder` records its history.
   */
  #grouped: Application | undefined
  readonly #groupedRecorder = new HistoryRecorder(() => this.#cluster.time.monotonicMs() * 1e6)
  /** Records the default and majority reads of the main clients, which rely on leases. */
  readonly #leasedReads = new HistoryRecorder(() => this.#cluster.time.monotonicMs() * 1e6)
  #pressure: MemoryPressure | undefined
  #lostMajority: LostMajority | undefined
  #coherentValue = 0
  #primitiveValue = 0
  /**
   * The time at which a node was first suspended. Suspension stops the node's clocks, so leases cannot be trusted after
   * this time.
   */
  #doubtfulMs = Number.POSITIVE_INFINITY
  #checkedMs = 0
  readonly #witness = new ChangeWitness(() => this.#cluster.time.monotonicMs())

  constructor(scenario: Scenario, options: RunOptions) {
    this.#scenario = scenario
    this.#random = new SeededRandom(scenario.seed)
    const { nodes, partitions, replicationFactor, backlogBytes, latencyMaxMs, slowShare } = scenario
    const { brokenRules, trustsDisks = false } = options
    const disks = new DiskWitness((what) => this.#log.violation(what))
    this.#log = new RunLog(() => this.#cluster?.time.monotonicMs() ?? 0, options.trace)
    this.#cluster = new TestCluster({
      seed: scenario.seed,
      nodes,
      node: {
        partitionCount: partitions,
        replicationFactor,
        backlogBytes,
        lendsBacklog: true,
        ...loweredLimits(scenario.seed),
        onMajorityLoss: 'serve',
        ...(scenario.hasty ? { membership: HASTY } : {}),
      },
      eachNode: (nodeId) => memoryOf(scenario, nodeId),
      regions: regionsOf(scenario),
      network: { latencyMaxMs, slowShare },
      log: (nodeId) => this.#log.of(nodeId),
      openStore: (disk) => disks.watch(disk, trustsDisks ? disk.open() : simulatedStore(disk)),
      ...(brokenRules === undefined ? {} : { brokenRules }),
    })
    for (const [i, node] of this.#cluster.nodes.entries()) node.host.setClockRate(scenario.clockRates[i] ?? 1)
    for (const [i, { host }] of this.#cluster.nodes.entries())
      if ((scenario.seed + i) % 2 === 1) runTasksAfterReads(host)
    this.#recorder = new HistoryRecorder(() => this.#cluster.time.monotonicMs() * 1e6)
    this.#coherentRecorder = new HistoryRecorder(() => this.#cluster.time.monotonicMs() * 1e6)
    this.#watch = new TopologyWatch(this.#coverage, this.#log, () => this.#cluster.time.monotonicMs())
    this.#invariants = new Invariants(this.#cluster, this.#watch, this.#coverage, this.#log)
    this.#keys = new KeySpace(scenario.keys)
    this.#data = new WholeData(this.#cluster)
    const clientHost = this.#cluster.clientHost.bind(this.#cluster)
    this.#cluster.clientHost = (name) => {
      this.#clientHosts.add(clientHost(name))
      return clientHost(name)
    }
    this.#slowness = new Slowness(this.#cluster, new SeededRandom(scenario.seed ^ 0x51_0e55), this.#log)
    const parts = { cluster: this.#cluster, seed: scenario.seed, coverage: this.#coverage, log: this.#log }
    const isHeld = (): boolean => this.#lostMajority?.isStriking === true
    this.#paths = scenario.hasPathFaults ? new PathFaults({ ...parts, isHeld }) : undefined
  }

  async run(): Promise<SimulationReport> {
    const { time } = this.#cluster
    const { removedNode, earlierWrites } = this.#scenario
    try {
      await this.#cluster.start()
      if (removedNode !== undefined) await addRemovedNode(this.#cluster, removedNode)
      await this.#cluster.run(this.#data.write(), FILL_MS_MAX)
      time.afterEvent = () => {
        // This check must run first, because `Invariants.check` resets the `active` flags that mark the nodes on which
        // code has run.
        this.#pressure?.check()
        this.#invariants.check()
        this.#lostMajority?.check()
        this.#watchClocks()
        this.#locks.check(this.#areLocksDoubtful)
      }
      const faults = await this.#operate()
      await this.#paths?.settle()
      await this.#heal()
      if (this.#scenario.healsPartly && this.#log.violations.length === 0) await this.#healPartly(faults)
      if (this.#log.violations.length === 0)
        for (const problem of await checkRest(this.#cluster, earlierWrites)) this.#log.violation(problem)
    } catch (error) {
      this.#log.violation(error instanceof Error ? (error.stack ?? error.message) : String(error))
    }
    this.#recorder.close()
    this.#coherentRecorder.close()
    this.#groupedRecorder.close()
    this.#checkHistory()
    this.#checkReadsAreCurrent()
    return this.#report()
  }

  async #operate(): Promise<Faults> {
    const { clients, faultEveryMs, operations, faultsMin, churn, loaders, readers, messengers } =
      this.#scenario
    if (this.#scenario.memoryLimitsBytes.length > 0) await this.#fillMemory()
    const applications: Application[] = []
    for (let i = 0; i < clients; i++) applications.push(await this.#application(i))
    const loading = this.#loaders
    for (let i = 0; i < loaders; i++) loading.push(await this.#loading(`loader-${i}`))
    const messaging = this.#messengers
    for (let i = 0; i < messengers; i++) messaging.push(await this.#messaging(`messenger-${i}`))
    const locking = this.#lockers
    for (let i = 0; i < this.#scenario.lockers; i++) locking.push(await this.#locking(`locker-${i}`))
    const near: NearReader[] = []
    for (let i = 0; i < readers; i++) near.push(await this.#nearReader(`near-${i}`))
    const coherent: CoherentApplication[] = []
    for (let i = 0; i < this.#scenario.coherent; i++) coherent.push(await this.#coherent(i))
    const primitives: PrimitivesApplication[] = []
    for (let i = 0; i < this.#scenario.primitives; i++) primitives.push(await this.#primitives(i))
    const watching = this.#watchers
    for (let i = 0; i < this.#scenario.watchers; i++) watching.push(await this.#watching(i))
    const witnesses = { watch: this.#watch, log: this.#log }
    const overlapping = this.#scenario.overlaps
      ? [
          await overlappingClient(
            this.#cluster,
            this.#scenario,
            witnesses,
            this.#paths?.optionsOf(OVERLAPPING, 0.7),
          ),
        ]
      : []
    const hosts = [
      ...applications.map((_, i) => `client-${i}`),
      ...loading.map((_, i) => `loader-${i}`),
      ...messaging.map((_, i) => `messenger-${i}`),
      ...locking.map((_, i) => `locker-${i}`),
      ...near.map((_, i) => `near-${i}`),
      ...coherent.map((_, i) => `coherent-${i}`),
      ...primitives.map((_, i) => `primitives-${i}`),
      ...watching.map((_, i) => `watcher-${i}`),
      ...overlapping.map(() => OVERLAPPING),
    ]
    const faults = new Faults({
      cluster: this.#cluster,
      random: new SeededRandom(this.#random.uint32()),
      watch: this.#watch,
      coverage: this.#coverage,
      clients: hosts,
      everyMs: faultEveryMs,
      diskSlowness: () => this.#slowness.diskSlowness,
      say: (line) => this.#log.say(line),
    })
    const churning = churn ? await this.#churn() : undefined
    const { regroups, timeoutMs } = this.#scenario
    const grouped = regroups
      ? await this.#cluster.connect({ timeout: timeoutMs, connectTimeout: 20_000 }, GROUPED)
      : undefined
    if (this.#scenario.beginsIdle) await this.#cluster.time.advance(LONG_IDLE_MS)
    if (this.#scenario.losesMajority) this.#lostMajority = await this.#loseMajority()
    const disaster = this.#lostMajority
    this.#slowness.begin(this.#scenario.speeds, SLOW_MS_MAX)
    faults.start()
    faults.superviseNodes()
    this.#paths?.start(hosts)
    const runMs = RUN_MS_MAX + (disaster === undefined ? 0 : RECOVERY_MS_MAX)
    const untilMs = this.#cluster.time.monotonicMs() + runMs
    const enough = (): boolean =>
      this.#cluster.time.monotonicMs() > untilMs ||
      (disaster?.isOver !== false &&
        faults.count >= faultsMin &&
        applications.reduce((sum, one) => sum + one.operations, 0) >= operations)
    const work = [
      ...applications,
      ...loading,
      ...near,
      ...coherent,
      ...messaging,
      ...primitives,
      ...locking,
      ...watching,
      ...overlapping,
    ].map((one) => one.run(enough))
    work.push(this.#data.change(200, () => !enough()))
    if (grouped !== undefined) work.push(this.#regroup(grouped, enough))
    if (churning !== undefined) work.push(churning.run(enough))
    if (this.#pressure !== undefined) work.push(this.#pressure.run(enough))
    if (disaster !== undefined) work.push(disaster.run(faults))
    await this.#cluster.run(Promise.all(work), runMs + 20_000)
    this.#slowness.end()
    this.#paths?.end()
    faults.end()
    this.#log.say('FAULTS ARE OVER')
    for (const { loads, changes } of loading) {
      this.#coverage.loads += loads
      this.#coverage.changes += changes
    }
    for (const { messages, gaps } of messaging) {
      this.#coverage.messages += messages
      this.#coverage.gaps += gaps
    }
    for (const { locks, lost } of locking) {
      this.#coverage.locks += locks
      this.#coverage.lostLocks += lost
    }
    for (const { received, resumed, missed } of watching) {
      this.#coverage.watched += received
      this.#coverage.resumed += resumed
      this.#coverage.missed += missed
    }
    for (const one of near) this.#coverage.nearHits += one.hits
    for (const one of coherent) this.#coverage.coherentHits += one.hits
    for (const one of primitives) this.#coverage.primitives += one.answers
    for (const one of overlapping) this.#coverage.overlapping += one.answers
    for (const one of applications) {
      this.#coverage.operations += one.operations
      this.#coverage.unknown += one.unknown
      this.#coverage.weakReads += one.weakReads
      for (const [code, count] of one.errors) this.#errors.set(code, (this.#errors.get(code) ?? 0) + count)
    }
    return faults
  }

  /**
   * Injects more faults, and then leaves some nodes unavailable for minutes. The applications are stopped first,
   * because simulating them for minutes would take too long.
   */
  async #healPartly(faults: Faults): Promise<void> {
    const cluster = this.#cluster
    const { seed, speeds } = this.#scenario
    cluster.time.afterEvent = () => this.#invariants.check()
    for (const host of this.#clientHosts) {
      host.crash()
      cluster.network.crash(host)
    }
    const cache = await cluster.connect({ timeout: 5000, connectTimeout: 20_000 }, PROBER)
    const parts = { cluster, nodes: cluster.nodes, cache, region: 'default', slowness: this.#slowness }
    const partly = new PartlyHealed({ ...parts, random: new SeededRandom(seed ^ 0x9a_271e), log: this.#log })
    this.#slowness.begin(speeds)
    faults.again()
    await cluster.time.advance(1500)
    await cluster.run(
      faults.runExclusiveFault(() => partly.run()),
      PARTLY_HEALED_MS_MAX,
    )
    this.#slowness.end()
    faults.end()
    this.#coverage.partlyHealed = partly.served
    for (const problem of await cluster.run(this.#data.check(), FILL_MS_MAX)) this.#log.violation(problem)
  }

  #connect(name: string, options: ConnectOptions = {}): Promise<Cache> {
    const patience = { timeout: this.#scenario.timeoutMs, connectTimeout: 20_000 }
    return this.#cluster.connect({ ...patience, ...this.#paths?.optionsOf(name), ...options }, name)
  }

  async #application(process: number): Promise<Application> {
    const { timeoutMs, thinkMaxMs } = this.#scenario
    const name = `client-${process}`
    const cache = await this.#connect(name)
    ageClient(cache, this.#scenario.earlierWrites)
    return new Application({
      process,
      cache,
      host: this.#cluster.clientHost(name),
      random: new SeededRandom(this.#random.uint32()),
      recorder: this.#recorder,
      leasedReads: this.#leasedReads,
      keys: this.#keys,
      thinkMaxMs,
      timeoutMs,
      violation: (what) => this.#log.violation(what),
      say: this.#log.isTracing ? (line) => this.#log.say(line) : undefined,
    })
  }

  /**
   * Runs a simulated operator who keeps changing placement groups until `enough` returns true. The operator also
   * creates a group and a region, both named GROUPED. As soon as `client` can reach that region, a simulated
   * application starts to read and write there.
   */
  async #regroup(client: Cache, enough: () => boolean): Promise<void> {
    const { seed, minInSync, timeoutMs, thinkMaxMs, keys } = this.#scenario
    const cluster = this.#cluster
    const random = new SeededRandom(seed ^ 0x6a0b_5e17)
    const isHeld = (): boolean => this.#lostMajority?.isStriking === true
    const operator = new Regrouping({
      cluster,
      random,
      minInSync,
      sizeBytes: regionsOf(this.#scenario)[0]?.sizeBytes ?? 0,
      isHeld,
      say: (line) => this.#log.say(line),
    })
    operator.start()
    const host = cluster.clientHost(GROUPED)
    const cache = client.region(GROUPED)
    const isKnown = (): Promise<boolean> =>
      cache.has('key').then(
        () => true,
        () => false,
      )
    while (!enough() && !(await isKnown())) await new Promise<void>((resolve) => host.after(50, resolve))
    if (!enough()) {
      this.#grouped = new Application({
        process: 0,
        cache,
        host,
        random: new SeededRandom(random.uint32()),
        recorder: this.#groupedRecorder,
        keys: new KeySpace(keys),
        thinkMaxMs,
        timeoutMs,
        violation: (what) => this.#log.violation(`${GROUPED}: ${what}`),
        say: undefined,
      })
      await this.#grouped.run(enough)
      this.#coverage.grouped = this.#grouped.operations
    }
    operator.end()
  }

  #unhealed(): string[] {
    return [
      ...unhealed(this.#cluster),
      ...(this.#scenario.regroups ? misplaced(this.#watch.newest, true) : []),
    ]
  }

  async #loading(name: string): Promise<LoadingApplication> {
    const { timeoutMs, thinkMaxMs } = this.#scenario
    const { nodes } = this.#cluster
    const cache = await this.#connect(name, { region: LOADED })
    return new LoadingApplication({
      name,
      cache,
      host: this.#cluster.clientHost(name),
      random: new SeededRandom(this.#random.uint32()),
      witness: this.#witness,
      timeoutMs,
      thinkMaxMs,
      areLeasesDoubtful: () => nodes.some(({ host }) => host.lostTimeWithin(LEASE_MAX_MS)),
      applications: this.#loaders,
      delayAnswers: (extraMs) => {
        for (const { nodeId } of nodes) this.#cluster.network.delay(nodeId, name, extraMs)
      },
      violation: (what) => this.#log.violation(what),
      say: this.#log.isTracing ? (line) => this.#log.say(line) : undefined,
    })
  }

  async #nearReader(name: string): Promise<NearReader> {
    const random = new SeededRandom(this.#random.uint32())
    const host = this.#cluster.clientHost(name)
    host.setClockRate(0.95 + uniform(random) * 0.1)
    const maxStaleness = integerBetween(random, 50, 4000)
    const dice = uniform(random)
    const mode = dice < 0.3 ? 'update' : 'invalidate'
    const nearCache = { maxStaleness, mode, keys: dice > 0.75 ? 'hot' : 'all' } as const
    const cache = await this.#connect(name, { region: LOADED, nearCache })
    return new NearReader({
      name,
      cache,
      host,
      random,
      witness: this.#witness,
      stalenessMs: maxStaleness,
      areClocksDoubtful: () =>
        host.lostTimeWithin(maxStaleness) ||
        this.#cluster.nodes.some((node) => node.host.lostTimeWithin(LEASE_MAX_MS + maxStaleness)),
      violation: (what) => this.#log.violation(what),
      say: this.#log.isTracing ? (line) => this.#log.say(line) : undefined,
    })
  }

  /** Creates an application for the coherent region. Every second such application has a near cache. */
  async #coherent(process: number): Promise<CoherentApplication> {
    const { thinkMaxMs } = this.#scenario
    const name = `coherent-${process}`
    const random = new SeededRandom(this.#random.uint32())
    const host = this.#cluster.clientHost(name)
    host.setClockRate(0.95 + uniform(random) * 0.1)
    const cache = await this.#connect(name, {
      region: COHERENT,
      nearCache: process % 2 === 0 && { mode: process % 4 === 0 ? 'update' : 'invalidate' },
    })
    return new CoherentApplication({
      process,
      cache,
      host,
      random,
      recorder: this.#coherentRecorder,
      fresh: () => ++this.#coherentValue,
      thinkMaxMs,
      violation: (what) => this.#log.violation(`${name}: ${what}`),
    })
  }

  async #primitives(process: number): Promise<PrimitivesApplication> {
    const { thinkMaxMs, clients } = this.#scenario
    const name = `primitives-${process}`
    const cache = await this.#connect(name)
    return new PrimitivesApplication({
      // Skip the process number `clients`, which belongs to the application that reads every key at the end.
      process: clients + 1 + process,
      cache,
      host: this.#cluster.clientHost(name),
      random: new SeededRandom(this.#random.uint32()),
      recorder: this.#recorder,
      fresh: () => ++this.#primitiveValue,
      thinkMaxMs,
      violation: (what) => this.#log.violation(`${name}: ${what}`),
    })
  }

  /**
   * Records when a machine was first suspended, which stops its clocks. Leases rely on clocks, so the later history of
   * the coherent region is not checked.
   */
  #watchClocks(): void {
    if (this.#doubtfulMs < Number.POSITIVE_INFINITY) return
    const hosts = this.#cluster.nodes.map((node) => node.host)
    if (hosts.some((host) => host.lostTimeWithin(Number.POSITIVE_INFINITY)))
      this.#doubtfulMs = this.#checkedMs
    this.#checkedMs = this.#cluster.time.monotonicMs()
  }

  async #messaging(name: string): Promise<MessagingApplication> {
    const { timeoutMs, thinkMaxMs } = this.#scenario
    const { nodes } = this.#cluster
    const cache = await this.#connect(name)
    return new MessagingApplication({
      name,
      cache,
      host: this.#cluster.clientHost(name),
      random: new SeededRandom(this.#random.uint32()),
      witness: this.#messages,
      timeoutMs,
      thinkMaxMs,
      areLeasesDoubtful: () => nodes.some(({ host }) => host.lostTimeWithin(LEASE_MAX_MS)),
      violation: (what) => this.#log.violation(what),
      say: this.#log.isTracing ? (line) => this.#log.say(line) : undefined,
    })
  }

  async #locking(name: string): Promise<LockingApplication> {
    const { thinkMaxMs } = this.#scenario
    const random = new SeededRandom(this.#random.uint32())
    const host = this.#cluster.clientHost(name)
    host.setClockRate(0.95 + uniform(random) * 0.1)
    return new LockingApplication({
      name,
      cache: await this.#connect(name),
      host,
      random,
      witness: this.#locks,
      thinkMaxMs,
      stateOf: (key) => lockState(this.#cluster, key),
      violation: (what) => this.#log.violation(what),
      say: this.#log.isTracing ? (line) => this.#log.say(line) : undefined,
    })
  }

  async #watching(i: number): Promise<WatchingApplication> {
    const { thinkMaxMs, seed } = this.#scenario
    const name = `watcher-${i}`
    return new WatchingApplication({
      name,
      cache: await this.#connect(name),
      host: this.#cluster.clientHost(name),
      // Watchers have a separate random generator, so that a seed produces the same faults with and without them.
      random: new SeededRandom(seed ^ (0x3a7c_11e5 + i)),
      witness: this.#changes,
      thinkMaxMs,
      violation: (what) => this.#log.violation(what),
      say: this.#log.isTracing ? (line) => this.#log.say(line) : undefined,
    })
  }

  /**
   * Returns whether the lock guarantees may not hold. This is the case if a machine's clocks were stopped by a
   * suspension while a lock may have been held.
   */
  readonly #areLocksDoubtful = (): boolean =>
    [
      ...this.#cluster.nodes.map(({ host }) => host),
      ...this.#lockers.map((_, i) => this.#cluster.clientHost(`locker-${i}`)),
    ].some((host) => host.lostTimeWithin(LEASE_MAX_MS + LOCK_TTL_MS))

  async #fillMemory(): Promise<void> {
    const cluster = this.#cluster
    this.#pressure = new MemoryPressure({
      cluster,
      cache: await cluster.connect({ region: PAGES, timeout: 1000, compression: false }, 'filler'),
      host: cluster.clientHost('filler'),
      random: new SeededRandom(this.#random.uint32()),
      violation: (what) => this.#log.violation(what),
    })
    await cluster.run(this.#pressure.fill(), FILL_MS_MAX)
  }

  async #loseMajority(): Promise<LostMajority> {
    const cluster = this.#cluster
    const disaster = new LostMajority({
      cluster,
      cache: await cluster.connect({ region: KEPT, timeout: 2000, connectTimeout: 20_000 }, 'ledger'),
      random: new SeededRandom(this.#scenario.seed ^ 0x10_57ed),
      watch: this.#watch,
      coverage: this.#coverage,
      log: this.#log,
      partitions: this.#scenario.partitions,
    })
    await cluster.run(disaster.prepare())
    return disaster
  }

  async #churn(): Promise<Churn> {
    const cache = await this.#cluster.connect({ region: 'churn', timeout: 1000 }, 'churner')
    return new Churn(
      cache,
      this.#cluster.clientHost('churner'),
      new SeededRandom(this.#random.uint32()),
      (what) => this.#log.violation(what),
    )
  }

  /**
   * Checks that all partitions are served and fully replicated again within a time limit, with no change of replicas in
   * progress (invariant 7). Then reads each key once more.
   */
  async #heal(): Promise<void> {
    const startMs = this.#cluster.time.monotonicMs()
    let problems = this.#unhealed()
    while (problems.length > 0 && this.#cluster.time.monotonicMs() - startMs < HEAL_MS_MAX) {
      await this.#cluster.time.advance(100)
      problems = this.#unhealed()
    }
    for (const problem of problems.slice(0, 5)) this.#log.violation(`not healed: ${problem}`)
    if (problems.length === 0)
      this.#log.say(`healed after ${Math.round(this.#cluster.time.monotonicMs() - startMs)} ms`)
    if (problems.length === 0)
      for (const problem of await this.#cluster.run(this.#data.check(), FILL_MS_MAX))
        this.#log.violation(problem)
    const reader = await this.#application(this.#scenario.clients)
    const answered = await this.#cluster.run(reader.readAll(), 120_000)
    if (!answered && problems.length === 0) this.#log.violation('a key can not be read after all has healed')
    if (
      problems.length === 0 &&
      this.#grouped &&
      !(await this.#cluster.run(this.#grouped.readAll(), 120_000))
    )
      this.#log.violation(`a key of ${GROUPED} can not be read after all has healed`)
    if (problems.length === 0 && this.#pressure !== undefined)
      await this.#cluster.run(this.#pressure.finish(), FILL_MS_MAX)
    if (problems.length === 0 && this.#lostMajority !== undefined)
      await this.#cluster.run(this.#lostMajority.finish(), 120_000)
    const others =
      this.#loaders.length + this.#messengers.length + this.#lockers.length + this.#watchers.length
    if (problems.length > 0 || others === 0) return
    // Wait until all earlier network cuts have ended, so that they cannot disturb the checks below. The end of a cut
    // may reset a client's stream, which would cancel that client's lease for loading a key.
    await this.#cluster.time.advance(CUT_MS_MAX)
    if (this.#loaders.length > 0) await this.#cluster.run(this.#checkSingleLoad(), 120_000)
    for (const one of this.#messengers) await this.#cluster.run(one.finish(this.#messengers), 120_000)
    for (const one of this.#messengers) one.check()
    await this.#cluster.run(this.#lockers[0]?.finish(this.#lockers) ?? Promise.resolve(), 300_000)
    for (const one of this.#watchers) await this.#cluster.run(one.resumeAllWatches(), 120_000)
    for (const one of this.#watchers) await this.#cluster.run(one.writeLast(), 120_000)
    for (const one of this.#watchers) await this.#cluster.run(one.finish(), 120_000)
  }

  /** Checks that, without faults, concurrent requests of all clients for a missing entry cause only one load. */
  async #checkSingleLoad(): Promise<void> {
    const key = 'rush'
    await Promise.all(this.#loaders.map((one) => one.waitFor(key)))
    const partition = partitionOfKey(key, this.#scenario.partitions, LOADED_ID)
    const primary = (): number | undefined => this.#watch.newest?.partitions[partition]?.primary
    const before = primary()
    let loads = 0
    const values = (
      await Promise.all(this.#loaders.map((one) => one.loadConcurrently(key, () => ++loads)))
    ).flat()
    if (
      this.#loaders.length > 0 &&
      primary() === before &&
      (loads !== 1 || values.some((value) => value !== 1))
    )
      this.#log.violation(`${key} was loaded ${loads} times: ${values.join()}`)
  }

  #checkHistory(): void {
    const { partitions } = this.#scenario
    // If a key's partition was recovered after losing its in-sync replicas, check the key's history only up to that
    // time. Such a recovery may lose acknowledged writes.
    const kept = this.#recorder.operations.flatMap((operation) => {
      const recoveredMs = this.#watch.recovered.get(partitionOfKey(operation.key, partitions))
      return recoveredMs === undefined ? [operation] : before(operation, recoveredMs * 1e6)
    })
    this.#checkOne(kept)
    const regionId = this.#scenario.loaders > 0 ? LOADED_ID + 1 : LOADED_ID
    const coherent = this.#coherentRecorder.operations.flatMap((operation) => {
      const recoveredMs = this.#watch.recovered.get(partitionOfKey(operation.key, partitions, regionId))
      return before(operation, Math.min(recoveredMs ?? Number.POSITIVE_INFINITY, this.#doubtfulMs) * 1e6)
    })
    this.#checkOne(coherent)
    const { groups: [, group] = [], regions = [] } = this.#watch.newest ?? {}
    if (group === undefined) return
    const grouped = this.#groupedRecorder.operations.flatMap((operation) => {
      const partition = partitionOfKey(operation.key, group.partitionCount, regions.at(-1)?.regionId)
      const recoveredMs = this.#watch.recovered.get(group.firstPartition + partition)
      return recoveredMs === undefined ? [operation] : before(operation, recoveredMs * 1e6)
    })
    this.#checkOne(grouped)
  }

  /** Checks the whole histories, also after losses of data. Reads that rely on leases count until a clock stops. */
  #checkReadsAreCurrent(): void {
    const untilClocksStop = ({ operations }: HistoryRecorder): HistoryOperation[] =>
      operations.flatMap((operation) => before(operation, this.#doubtfulMs * 1e6))
    const histories = [
      [...this.#recorder.operations, ...untilClocksStop(this.#leasedReads)],
      untilClocksStop(this.#coherentRecorder),
      this.#groupedRecorder.operations,
    ]
    for (const problem of histories.flatMap(outdatedReads)) this.#log.violation(problem)
  }

  #checkOne(operations: readonly HistoryOperation[]): void {
    const report = checkLinearizability(operations, { stepsMax: CHECK_STEPS_MAX })
    this.#coverage.checkerSteps += report.steps
    for (const violation of report.violations) this.#log.violation(describeViolation(violation))
    for (const key of report.undecided) this.#log.violation(`the history of ${key} could not be decided`)
  }

  #report(): SimulationReport {
    const { time, nodes, trace } = this.#cluster
    const coverage = this.#coverage
    coverage.events = time.events
    coverage.evictions = this.#pressure?.evictions ?? 0
    coverage.virtualMs = Math.round(time.monotonicMs())
    coverage.errors = [...this.#errors.values()].reduce((sum, count) => sum + count, 0)
    for (const { core, disk } of nodes) {
      coverage.answeredFromTable += answeredFromTable(core)
      coverage.failedWrites += disk.failedWrites
      coverage.failedSyncs += disk.failedSyncs
      coverage.reopenings += disk.reopenings
    }
    this.#cluster.close()
    return {
      seed: this.#scenario.seed,
      violations: this.#log.violations,
      coverage,
      errors: this.#errors,
      history: this.#recorder.operations,
      traceHash: trace.digest,
    }
  }
}
