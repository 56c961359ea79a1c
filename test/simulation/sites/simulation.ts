/**
 * Simulates two or three sites with real clusters and synchronizers on one virtual clock. Applications make calls in
 * all sites while links, synchronizers and nodes fail. In half of the runs, a site is also restarted, lost, rebuilt,
 * added, removed or promoted meanwhile. witness.ts checks each read, and rest.ts checks the state after the faults.
 */

import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { noCoverage } from '../harness/coverage.ts'
import { PARTLY_HEALED_MS_MAX } from '../harness/partly-healed.ts'
import type { RunOptions } from '../harness/scenario.ts'
import type { SimulationReport } from '../harness/simulation.ts'
import { Application, noteError } from './application.ts'
import { LastingEntries } from './lasting-entries.ts'
import { Links } from './links.ts'
import { LogBroker } from './log-bus.ts'
import { Operator } from './operator.ts'
import { FinalChecks, type Member } from './rest.ts'
import { Site } from './site.ts'
import { Synchronizers } from './synchronizers.ts'
import { EVENTS, World } from './world.ts'

const RUN_MS_MAX = 600_000 + PARTLY_HEALED_MS_MAX

/**
 * Runs the simulation of sites for one seed. Besides errors, the report's `errors` map counts the events listed in
 * world.ts.
 */
export async function simulateSites(seed: number, options: RunOptions = {}): Promise<SimulationReport> {
  const sites: Site[] = []
  const world = new World(seed, options, () => sites[0]?.cluster.time.monotonicMs() ?? 0)
  const first = new Site(world, 'eu', undefined)
  sites.push(first, ...world.names.slice(1).map((name) => new Site(world, name, first)))
  const { time, trace } = first.cluster
  const { mode, bus, upheaval, skewMs, partitionCount, keys } = world
  world.log.say(JSON.stringify({ mode, bus, upheaval, skewMs, partitionCount, keys }))
  try {
    for (const site of sites) await site.start()
    await time.until(new SitesRun(world, first, sites).run(), RUN_MS_MAX)
  } catch (error) {
    world.log.violation(error instanceof Error ? (error.stack ?? error.message) : String(error))
  }
  for (const { cluster } of sites) cluster.close()
  world.tally('values from another site', world.witness.arrivals)
  return {
    seed,
    violations: world.log.violations,
    coverage: { ...noCoverage(), events: time.events, virtualMs: Math.round(time.monotonicMs()) },
    errors: world.counts,
    history: [],
    traceHash: trace.digest,
  }
}

/** Returns the required events that never occurred according to `counts`. */
export function missingEvents(counts: ReadonlyMap<string, number>): string[] {
  return EVENTS.filter((event) => !counts.has(event))
}

class SitesRun {
  readonly #world: World
  readonly #sleep: (ms: number) => Promise<void>
  readonly #links: Links
  readonly #broker: LogBroker | undefined
  readonly #all: readonly Member[]
  readonly #operator: Operator

  constructor(world: World, first: Site, sites: readonly Site[]) {
    const { time, network } = first.cluster
    this.#world = world
    this.#sleep = (ms) => sleep(time, ms)
    this.#links = new Links(world, sites)
    this.#broker = world.bus === 'log' ? new LogBroker(world, network) : undefined
    this.#operator = new Operator(world, [first, ...sites.slice(1)])
    this.#all = sites.map((site) => ({
      site,
      application: new Application(world, site, () => this.#links.isCutOff(site)),
      synchronizers: new Synchronizers(
        world,
        site,
        sites.filter((other) => other !== site),
        this.#broker,
      ),
    }))
  }

  async run(): Promise<void> {
    await this.#operator.link()
    const lasting = new LastingEntries(this.#world, this.#all)
    await lasting.write()
    await this.#work()
    if (this.#world.hasFaults && this.#world.seed % 4 < 2)
      await this.#all.find(({ site }) => site.mayHealPartly)?.site.healPartly()
    const [first, ...others] = this.#all.filter(({ site }) => site.isMember)
    if (first === undefined) throw new Error('no site is left')
    const rest = new FinalChecks(this.#world, [first, ...others])
    await rest.settle()
    await lasting.check()
    for (const { site } of this.#all) await site.checkData()
    await rest.checkAgreement()
    for (const { site } of [first, ...others]) await site.whenBalanced()
    await rest.checkQuiet()
    await rest.checkReplicationWorks()
  }

  /** Resolves once the applications have stopped and all faults have ended. */
  async #work(): Promise<void> {
    const world = this.#world
    const spanMs = world.between(2500, 5000)
    const endMs = world.nowMs() + spanMs
    const isBusy = (): boolean => world.nowMs() < endMs
    for (const { site } of this.#all) site.slowDown(spanMs)
    const underWay = this.#all.map(({ application }) => application.run(isBusy))
    const start = (task: Promise<void> | undefined): void => {
      if (task !== undefined)
        underWay.push(task.catch((error: unknown) => world.log.violation(String(error))))
    }
    start(this.#sleep(world.between(500, spanMs)).then(() => this.#operator.applySiteChange()))
    if (this.#broker !== undefined) this.#broker.isMoody = world.hasFaults
    for (const everyMs = world.pick([400, 1200]); isBusy(); await this.#sleep(world.between(50, everyMs))) {
      const member = world.pick(this.#all)
      member.synchronizers.status().catch((error: unknown) => noteError(world, error))
      if (world.chance(0.2)) this.#copy(member)
      if (world.hasFaults) start(this.#strike(member))
    }
    await Promise.all(underWay)
    if (this.#broker !== undefined) this.#broker.isMoody = false
  }

  #copy({ site, synchronizers }: Member): void {
    const world = this.#world
    if (world.mode === 'invalidate' || site.sendsSinceMs === undefined) return
    const what = world.chance(0.5) ? { keys: [world.pick(world.keys)] } : { pattern: '{a}:*' }
    synchronizers.copy(what).catch((error: unknown) => noteError(world, error))
  }

  #strike({ site, synchronizers }: Member): Promise<void> | undefined {
    const dice = this.#world.between(0, 99)
    if (dice < 30) return this.#links.cut(site)
    if (dice < 40) return synchronizers.kill()
    if (dice < 50) return synchronizers.pause()
    if (dice < 60) this.#broker?.expire(site.name)
    else if (!site.isSpared && !site.isTroubled) return site.injectNodeFault()
    return undefined
  }
}
