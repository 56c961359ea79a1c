/**
 * `ringcache site sync`: replicates the changes of each linked region to the other clusters (sites), until a signal
 * stops the command.
 */

import { Option } from 'commander'
import { systemClock } from '../../../adapters/system/clock.ts'
import { systemScheduler } from '../../../adapters/system/scheduler.ts'
import { type KafkaSasl, kafka } from '../../../integrations/kafka.ts'
import { CacheError, invalidArgument, toCacheError } from '../../../kernel/errors.ts'
import { escapeControlCharacters } from '../../../kernel/text/one-line.ts'
import { sleep } from '../../../kernel/timing/sleep.ts'
import { type Bus, direct, type Synchronizer, synchronizer } from '../../../sites/index.ts'
import { isLinked } from '../../../topology/sites.ts'
import type { RegionRecord } from '../../../topology/topology.ts'
import { LAGGING_MS } from '../../../wire/services/site-status.ts'
import { listed } from '../../arguments/listed.ts'
import type { Command } from '../../command.ts'
import { type CacheAccess, withCache } from '../../connection/cache-access.ts'
import { ClusterCommand } from '../../connection/connection.ts'
import { timeText } from '../../terminal/output.ts'
import { shownJson } from '../../terminal/shown-text.ts'
import { adviceFor, directSites, type RegionOptions } from './other-sites.ts'

interface SyncOptions extends RegionOptions {
  readonly kafka?: readonly string[]
  readonly topic?: string
  readonly kafkaTls?: boolean
  readonly kafkaSasl?: 'PLAIN' | 'SCRAM-SHA-256' | 'SCRAM-SHA-512'
}

const POLL_MS = 1000
const CALL_MS = 5000
/** The minimum time between two log lines about the same failure. */
const REPEAT_MS = 60_000
const FAILURES_MAX = 100

export function syncCommand(): Command {
  const command = new ClusterCommand('sync')
    .description(
      'Send the changes of this site to the others, until a signal stops the command. Run it in every site, or use `ringcache/sites` in the application. If several run in one site, one works and the others stand by.',
    )
    .example('', '--kafka kafka1:9092,kafka2:9092 --topic ringcache')
    .option(
      '-r, --region <name,...>',
      'regions (default: all that have `sites`, including later ones)',
      listed,
    )
    .option('--kafka <host:port,...>', 'exchange changes through these Kafka brokers', listed)
    .option('--topic <name>', 'Kafka topic, which must exist (default: ringcache)')
    .option('--kafka-tls', 'connect to the brokers with TLS; NODE_EXTRA_CA_CERTS adds an authority')
    .addOption(
      new Option(
        '--kafka-sasl <mechanism>',
        'log in with RINGCACHE_KAFKA_USERNAME and RINGCACHE_KAFKA_PASSWORD',
      ).choices(['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512']),
    )
  return command.action((options: SyncOptions) => {
    const bus = busOf(options)
    return withCache(options, 'default', CALL_MS, (access) => run(access, bus, options))
  })
}

async function run({ client, topology }: CacheAccess, bus: Bus, options: SyncOptions): Promise<void> {
  const unknown = options.region?.find((name) => !topology().regions.some((one) => one.name === name))
  if (unknown !== undefined) throw new CacheError('UNKNOWN_REGION', `there is no region ${unknown}`)
  const stop = new AbortController()
  for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(name, () => stop.abort())
  const log = new SyncLog(options)
  const running = new Map<string, Synchronizer>()
  const follow = async (region: RegionRecord): Promise<void> => {
    const { name, sites } = region
    const onError = (error: unknown): void => log.failure(name, error)
    try {
      const sync = running.get(name)
      // Start the region's synchronizer if it is not running yet. A synchronizer sends the region's changes to the
      // other sites. Its state is logged only from the next poll on, because this site's synchronizers must first elect
      // a leader.
      if (sync === undefined)
        return void running.set(name, await synchronizer(client.region(name), { bus, onError }))
      if (!isLinked(sites)) return log.state(name, '', 'waits for `ringcache site add`')
      const { isActive, incoming, outgoing } = await sync.status()
      if (stop.signal.aborted) return
      const others = sites.members.flatMap((one) => (one.name === sites.site ? [] : one.name)).join(', ')
      log.state(name, '', isActive ? `synchronizes ${sites.site} with ${others}` : 'stands by')
      for (const { site, waitedMs } of outgoing) {
        const [receiver, isUsual] = [site === '*' ? 'the broker' : site, waitedMs <= LAGGING_MS]
        log.state(
          name,
          `to ${site}`,
          `${receiver} ${isUsual ? 'takes the changes again' : 'does not take the changes'}`,
          isUsual,
        )
      }
      for (const { site, lagMs } of incoming)
        log.state(
          name,
          site,
          lagMs > LAGGING_MS ? `lags behind ${site}` : `has caught up with ${site}`,
          lagMs <= LAGGING_MS,
        )
    } catch (error) {
      if (!stop.signal.aborted) onError(error)
    }
  }
  log.write('', `started in the cluster ${topology().clusterName}`)
  const stopped = new Promise((resolve) => stop.signal.addEventListener('abort', resolve))
  while (!stop.signal.aborted) {
    const regions = topology().regions.filter(({ name, sites }) => options.region?.includes(name) ?? sites)
    if (regions.length === 0) log.state('', '', 'no region has `sites` yet')
    for (const [name, sync] of running)
      if (!regions.some((one) => one.name === name) && running.delete(name)) await sync.close()
    await Promise.race([Promise.all(regions.map(follow)), stopped])
    await sleep(systemScheduler, POLL_MS, stop.signal).catch(() => {})
  }
  await Promise.all([...running.values()].map((sync) => sync.close()))
  log.write('', 'stopped')
}

function busOf(options: SyncOptions): Bus {
  const { kafka: brokers, topic, kafkaTls: tls, kafkaSasl: mechanism } = options
  if (brokers !== undefined)
    return kafka({
      brokers,
      topic: topic ?? 'ringcache',
      ...(tls && { tls }),
      ...(mechanism && { sasl: saslOf(mechanism) }),
    })
  if ((topic ?? tls ?? mechanism) !== undefined)
    throw invalidArgument('--topic, --kafka-tls and --kafka-sasl need the brokers: add --kafka')
  // Look up the peer sites and their credentials each time the connections are opened, because sites may be added or
  // removed while the command runs.
  return {
    async open(context) {
      return direct(await directSites(context.peers, options, CALL_MS)).open(context)
    },
  }
}

function saslOf(mechanism: NonNullable<SyncOptions['kafkaSasl']>): KafkaSasl {
  const { RINGCACHE_KAFKA_USERNAME: username, RINGCACHE_KAFKA_PASSWORD: password } = process.env
  if (username && password) return { mechanism, username, password }
  throw invalidArgument(
    '--kafka-sasl needs the variables RINGCACHE_KAFKA_USERNAME and RINGCACHE_KAFKA_PASSWORD',
  )
}

/** Logs one line for each change of state and for each new failure. */
class SyncLog {
  readonly #isJson: boolean
  readonly #states = new Map<string, string>()
  readonly #failedMs = new Map<string, number>()

  constructor({ output }: SyncOptions) {
    this.#isJson = output === 'json'
  }

  /**
   * Logs a state message, unless it repeats the previous message with the same `region` and `subject`.
   * @param isUsual whether `message` describes the healthy state, which is logged only on recovery from another state
   */
  state(region: string, subject: string, message: string, isUsual = false): void {
    const key = `${region} ${subject}`
    if ((this.#states.get(key) ?? (isUsual && message)) !== message) this.write(region, message)
    this.#states.set(key, message)
  }

  failure(region: string, error: unknown): void {
    const { message } = toCacheError(error)
    const key = `${region} ${message.replace(/\d+/g, '')}`
    const nowMs = systemClock.monotonicMs()
    if (nowMs - (this.#failedMs.get(key) ?? -REPEAT_MS) < REPEAT_MS) return
    if (this.#failedMs.size >= FAILURES_MAX) this.#failedMs.clear()
    this.#failedMs.set(key, nowMs)
    const [, site] = /^the site (\S+) does not get/.exec(message) ?? []
    this.write(region, site === undefined ? message : adviceFor(site, message), 'warn')
  }

  write(region: string, message: string, level = 'info'): void {
    const time = timeText(systemClock.wallMs())
    const text = `${time} ${level} ${region && `${region}: `}${escapeControlCharacters(message)}`
    console.log(this.#isJson ? shownJson({ time, level, region, message }) : text)
  }
}
