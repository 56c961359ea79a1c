/**
 * Runs the synchronizer processes of one site. They resolve conflicts and copy entries to other sites, and the
 * simulation kills and pauses them.
 */

import { ByteReader } from '../../../src/kernel/bytes.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { Bus, ConflictVersions, Synchronizer, SynchronizerStatus } from '../../../src/sites/index.ts'
import { direct, synchronizer } from '../../../src/sites/index.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { type Position, SECTION, SITE_MESSAGE } from '../../../src/wire/site-changes.ts'
import { decode } from '../../../src/wire/site-requests.ts'
import { noteError } from './application.ts'
import type { LogBroker } from './log-bus.ts'
import type { Site } from './site.ts'
import type { Value } from './witness.ts'
import { REGION_TTL_MS, type World } from './world.ts'

/**
 * The number of bytes by which a send queue may exceed its limit. One read of the log can add this much to the queue.
 */
const QUEUE_SLACK_BYTES = 256 * 1024
/**
 * The values of `queueBytes` for runs with a small send queue. Even the smallest value has room for all heartbeats and
 * for the few changes that the final checks (rest.ts) make.
 */
const SHORT_QUEUES = [2200, 4096]

interface Process {
  readonly host: SimulatedHost
  sync: Synchronizer<Value> | undefined
  /** Whether the process has an open connection to the bus. */
  isSending: boolean
  /** The number of conflict resolvers and copy calls that are still running. */
  tasks: number
}

export class Synchronizers {
  /** The number of messages that the site's synchronizers have sent on the bus. */
  sent = 0
  /** The keys of the conflicts that were reported to the site's synchronizers. */
  readonly conflicts: string[] = []
  /** The time at which a conflict resolver or a copy call last ended. */
  lastWriteMs = 0
  resolves: boolean
  readonly #world: World
  readonly #site: Site
  readonly #others: readonly Site[]
  readonly #broker: LogBroker | undefined
  readonly #queueBytes: number | undefined
  readonly #processes: Process[]

  constructor(world: World, site: Site, others: readonly Site[], broker: LogBroker | undefined) {
    this.#world = world
    this.#site = site
    this.#others = others
    this.#broker = broker
    this.resolves = world.chance(0.6)
    this.#queueBytes = world.hasFaults && world.chance(0.4) ? world.pick(SHORT_QUEUES) : undefined
    const names = world.chance(0.5) ? ['sync-1', 'sync-2'] : ['sync-1']
    this.#processes = names.map((name) => this.#start(site.host(name)))
  }

  get hosts(): SimulatedHost[] {
    return this.#processes.map(({ host }) => host)
  }

  get isIdle(): boolean {
    return this.#processes.every(({ sync, tasks }) => sync !== undefined && tasks === 0)
  }

  /** Returns the status of the sending synchronizer, or of a random synchronizer if none is sending. */
  async status(): Promise<SynchronizerStatus | undefined> {
    const status = await this.#sender().sync?.status()
    for (const { site, queuedBytes } of status?.outgoing ?? []) {
      if (this.#queueBytes === undefined) break
      if (queuedBytes > this.#queueBytes / 2) this.#world.tally('full queues')
      if (queuedBytes > this.#queueBytes + QUEUE_SLACK_BYTES)
        this.#world.log.violation(`${queuedBytes} bytes wait for ${site}, of ${this.#queueBytes} allowed`)
    }
    return status
  }

  async kill(): Promise<void> {
    const { network, time } = this.#site.cluster
    const process = this.#sender()
    const { host } = process
    if (process.sync === undefined) return
    this.#world.count('synchronizers killed', host.name)
    Object.assign(process, { sync: undefined, isSending: false })
    host.crash()
    network.crash(host)
    await sleep(time, this.#world.between(10, 1500))
    this.#processes[this.#processes.indexOf(process)] = this.#start(host)
  }

  /**
   * Pauses the process that sends the site's changes. If the pause is long, the process loses its sender lock, but
   * still believes that it is the sender when it resumes.
   */
  async pause(): Promise<void> {
    const { host, sync } = this.#sender()
    if (host.paused || sync === undefined) return
    this.#world.count('synchronizers paused', host.name)
    host.pause()
    await sleep(this.#site.cluster.time, this.#world.pick([300, 2600, 3500]))
    host.resume()
  }

  async copy(what: { readonly keys: readonly string[] } | { readonly pattern: string }): Promise<void> {
    const world = this.#world
    const process = world.pick(this.#processes)
    const { sync, host } = process
    // Skip the copy if the process is down or paused, or has just started and does not know yet that the region is
    // linked.
    if (sync === undefined || host.paused || (await sync.status()).site === '') return
    const copy = world.witness.beginCopy(this.#site.name)
    world.log.say(`${host.name} copies ${JSON.stringify(what)}`)
    await this.#track(process, async () => {
      const options =
        world.upheaval === 'none' && world.chance(0.5) ? { regions: [world.pick(this.#others).name] } : {}
      const result = await sync.syncAcrossRegions(what, options).catch((error: unknown) => {
        // Ignore a "sent by ... only" error if this site has lost the right to send to the other sites, which happens
        // when another site is promoted to sender during the copy. Rethrow any other error.
        if (this.#site.sendsSinceMs !== undefined || !/is sent by \w+ only/.test(String(error))) throw error
      })
      if (result === undefined) return
      const { sent } = result
      copy.endedMs = world.nowMs()
      world.count('copies', `${host.name} has sent ${sent}`, sent)
    })
  }

  #sender(): Process {
    return this.#processes.find(({ isSending }) => isSending) ?? this.#world.pick(this.#processes)
  }

  #start(host: SimulatedHost): Process {
    const world = this.#world
    const process: Process = { host, sync: undefined, isSending: false, tasks: 0 }
    const open = async (): Promise<void> => {
      const cache = this.#site.connect(host)
      const far = Object.fromEntries(this.#others.map((site) => [site.name, site.connect(host)]))
      while (process.sync === undefined) {
        process.sync = await synchronizer(cache, {
          bus: this.#observed(this.#broker?.busOf(host) ?? direct(far), process),
          onError: (error) => world.log.say(`${host.name} reports ${String(error)}`),
          ...(this.#queueBytes !== undefined && { queueBytes: this.#queueBytes }),
        }).catch((error: unknown) => void noteError(world, error))
        if (process.sync === undefined) await sleep(host, 200)
      }
      const { sync } = process
      sync.on('conflict', (key, versions) =>
        this.#track(process, () => this.#resolve(sync, host, key, versions)),
      )
    }
    void open()
    return process
  }

  async #resolve(
    sync: Synchronizer<Value>,
    host: SimulatedHost,
    key: string,
    versions: ConflictVersions<Value>,
  ): Promise<void> {
    const world = this.#world
    const { witness } = world
    const site = this.#site
    const toldMs = world.nowMs()
    const values = versions.map(({ value }) => value)
    world.count('conflicts', `${site.name} ${key}: ${values.map(({ id }) => id).join(' beats ')}`)
    this.conflicts.push(key)
    // Verify that the conflict is real, unless this site has been removed. The other sites forget which changes they
    // received from a removed site, which can cause false conflicts.
    if (site.isMember) witness.conflict(key, values)
    if (!this.resolves) return
    await sleep(host, world.between(0, 200))
    const { tags } = witness.writeOf(versions[0].value)
    const write = witness.begin({ kind: 'merge', site: site.name, key, tags, ttlMs: REGION_TTL_MS }, toldMs)
    world.log.say(`${site.name} merges ${key} = ${write.id}`)
    if (!(await sync.resolveConflict(key, { id: write.id }, versions))) return
    world.count('resolutions', `${site.name} ${key} = ${write.id}`)
    witness.stored(write, site.hasSentSince(write.begunMs))
  }

  async #track(process: Process, task: () => Promise<void>): Promise<void> {
    process.tasks++
    await task().catch((error: unknown) => noteError(this.#world, error))
    process.tasks--
    this.lastWriteMs = this.#world.nowMs()
  }

  #observed(bus: Bus, process: Process): Bus {
    return {
      open: async (context) => {
        const connection = await bus.open(context)
        if (this.#processes.some((other) => other !== process && other.isSending))
          this.#world.count('two senders at once', this.#site.name)
        process.isSending = true
        const { messageBytesMax, inFlightMax, isBroadcast } = connection
        return {
          messageBytesMax,
          // Allow only a few messages in flight when the queue is small, so that the queue fills up. Messages in flight
          // do not count towards the queue's size.
          inFlightMax: this.#queueBytes === undefined ? inFlightMax : Math.min(2, inFlightMax),
          isBroadcast,
          send: (message, site) => {
            this.sent++
            if (this.#world.log.isTracing)
              this.#world.log.say(`${process.host.name} > ${site ?? '*'} ${textOf(message)}`)
            return connection.send(message, site)
          },
          close: () => {
            process.isSending = false
            return connection.close()
          },
        }
      },
    }
  }
}

/**
 * Formats a message between sites for the trace. For each replication stream in the message, the text lists the log
 * positions and the changes.
 */
function textOf(message: Uint8Array): string {
  const { part, parts, bytes } = decode(SITE_MESSAGE, message)
  if (parts > 1) return `part ${part + 1} of ${parts}`
  const at = ({ epoch, sequence }: Position): string => `${epoch}.${sequence}`
  let text = ''
  for (const r = new ByteReader(bytes); r.remaining > 0;) {
    const { stream, from, to, changes } = SECTION.read(r)
    const listed = changes.map(({ kind, name, position, seen }) => {
      const cursors = seen.map((cursor) => `${cursor.site}@${at(cursor)}`)
      return ` ${at(position)} ${kind} ${Buffer.from(name)} (${cursors})`
    })
    text += `[${stream}: ${at(from)}-${at(to)}${listed}] `
  }
  return text
}
