/**
 * `ringcache/kafka` lets sites (separate clusters) exchange their changes through a Kafka topic. It needs the package
 * `@platformatic/kafka`.
 *
 * A site sends all its messages about a region to one partition of the topic, one at a time, so that they stay in
 * order. Every other site reads that partition (kafka/follower.ts). Each message states which range of the replication
 * log it covers. Duplicates are therefore harmless, the producer need not be idempotent, and the receiver detects every
 * loss without help from the bus.
 */

import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { isPromise, refuseUnknown, warnOfUnknown } from '../kernel/option-checks.ts'
import type { Bus, BusConnection, BusContext } from '../sites/bus.ts'
import { follow } from './kafka/follower.ts'
import type { KafkaOptions } from './kafka/options.ts'
import { Topic } from './kafka/topic.ts'
import { Writer } from './kafka/writer.ts'

export type { KafkaOptions, KafkaSasl, KafkaTls } from './kafka/options.ts'

/** The maximum size of a message. By default, a broker accepts up to 1 MiB. */
const MESSAGE_BYTES_MAX = 900_000
const MECHANISMS: readonly string[] = ['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512', 'OAUTHBEARER']
/**
 * The client options that `tls.connect` accepts. Like `sasl`, the `tls` object is passed to the Kafka client unchanged.
 */
// biome-ignore format: a list of names
const TLS_OPTIONS: readonly string[] = [
  'ca', 'cert', 'key', 'passphrase', 'servername', 'rejectUnauthorized', 'checkServerIdentity', 'pfx', 'crl',
  'ciphers', 'minVersion', 'maxVersion', 'secureContext', 'secureOptions', 'secureProtocol', 'ecdhCurve', 'sigalgs',
  'minDHSize', 'ALPNProtocols', 'allowPartialTrustChain', 'pskCallback', 'session', 'enableTrace', 'lookup',
]
/** The SASL options that the Kafka client accepts for every mechanism. */
const SASL_OPTIONS = [
  'authenticate',
  'authBytesValidator',
  'reauthFraction',
  'reauthLeadTime',
  'lazyReauthentication',
]

/**
 * Creates a Kafka bus to pass to `synchronizer`. The bus connects only once that synchronizer has been elected as the
 * active instance. Broker failures are reported to the synchronizer's `onError`, and the failed operation is retried.
 *
 * @throws CacheError INVALID_ARGUMENT for a wrong option
 */
export function kafka(options: KafkaOptions): Bus {
  checkOptions(options)
  return { open: async (context) => connectTo(await Topic.open(options), context) }
}

function connectTo(topic: Topic, context: BusContext): BusConnection {
  const followers = context.peers.map((peer) => follow(topic, peer.name, context))
  const writer = new Writer(topic, context)
  return {
    messageBytesMax: MESSAGE_BYTES_MAX,
    inFlightMax: 1,
    isBroadcast: true,
    async send(message) {
      if (context.signal.aborted) throw new CacheError('CLOSED', 'the Kafka bus is closed')
      await writer.send(message)
    },
    async close() {
      await Promise.all([writer.close(), ...followers])
    },
  }
}

function checkOptions(options: KafkaOptions): void {
  refuseUnknown(options, ['brokers', 'topic', 'tls', 'sasl'], 'kafka()')
  const { brokers, topic, sasl, tls }: Partial<KafkaOptions> = options ?? {}
  const isAddress = (one: unknown): boolean => typeof one === 'string' && /^[^\s,/]+$/.test(one)
  if (!Array.isArray(brokers) || brokers.length === 0 || !brokers.every(isAddress))
    throw invalidArgument("brokers must be a list of addresses, such as ['kafka1:9092', 'kafka2:9092']")
  if (typeof topic !== 'string' || !/^[\w.-]{1,249}$/.test(topic))
    throw invalidArgument('topic must be a name of 1 to 249 letters, digits, dots, dashes and underscores')
  if (tls === null || !['undefined', 'boolean', 'object'].includes(typeof tls))
    throw invalidArgument('tls must be true, or the options of tls.connect')
  if (sasl !== undefined && !MECHANISMS.includes(sasl?.mechanism))
    throw invalidArgument(`sasl.mechanism must be one of ${MECHANISMS.join(', ')}`)
  if (typeof tls === 'object') warnOfUnknown(tls, TLS_OPTIONS, 'kafka(): tls')
  const ofMechanism =
    sasl?.mechanism === 'OAUTHBEARER' ? ['token', 'oauthBearerExtensions'] : ['username', 'password']
  for (const name of ofMechanism)
    if (isPromise(Object(sasl)[name])) throw invalidArgument(`sasl.${name} is a promise: await it`)
  refuseUnknown(sasl, ['mechanism', ...ofMechanism, ...SASL_OPTIONS], 'kafka(): sasl')
}
