/** One Kafka broker for tests and benchmarks. `scripts/install-services.sh kafka` installs it. */

import { execFile } from 'node:child_process'
import { existsSync, mkdtempSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import type { Admin } from '@platformatic/kafka'
import { findProgram, ServerProcess } from '../databases/server-process.ts'

export interface KafkaServerOptions {
  /** The port for clients. The broker also uses `port + 1`, for its controller. */
  readonly port: number
  /** Opens an additional port for TLS with SASL PLAIN. The certificate and its key are in PEM format. */
  readonly secure?: {
    readonly port: number
    readonly cert: string
    readonly key: string
    readonly username: string
    readonly password: string
  }
}

export type KafkaServer = ServerProcess & {
  readonly brokers: string[]
  /** Runs `work` with a new admin client, and closes the client afterwards. */
  administer<T>(work: (admin: Admin) => Promise<T>): Promise<T>
  /** Creates a topic, and resolves to its name once the topic and the broker's consumer groups can be used. */
  createTopic(name: string, options?: { partitions?: number; messageBytesMax?: number }): Promise<string>
  /**
   * Simulates retention by deleting the messages of the first partition before the offset `before`. By default, all
   * messages of that partition are deleted.
   */
  deleteMessages(topic: string, before?: bigint): Promise<void>
}

const LIBRARIES = fileURLToPath(new URL('../../../.ringcache/services/kafka/lib', import.meta.url))
const JAVA = findProgram('java')
const JAVA_ARGS = [
  ...['-Xmx512m', '-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC'],
  ...['-Dorg.slf4j.simpleLogger.defaultLogLevel=warn', '-cp', join(LIBRARIES, '*')],
]

/** Returns the reason why Kafka cannot be used on this machine, or undefined if it can. */
export function missingKafka(): string | undefined {
  if (JAVA === undefined || !existsSync(LIBRARIES))
    return 'Kafka or Java is missing: run scripts/install-services.sh kafka'
  return undefined
}

export async function startKafka(options: KafkaServerOptions): Promise<KafkaServer> {
  const missing = missingKafka()
  if (missing !== undefined || JAVA === undefined) throw new Error(missing)
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-kafka-'))
  writeFileSync(join(folder, 'server.properties'), configuration(options))
  const format = ['format', '-t', 'cmluZ2NhY2hlLXRlc3QtMQ', '-c', 'server.properties']
  await promisify(execFile)(JAVA, [...JAVA_ARGS, 'kafka.tools.StorageTool', ...format], { cwd: folder })

  const brokers = [`127.0.0.1:${options.port}`]
  const library = await import('@platformatic/kafka')
  const administer: KafkaServer['administer'] = async (work) => {
    const admin = new library.Admin({
      clientId: 'harness',
      bootstrapBrokers: brokers,
      timeout: 30_000,
      retries: 0,
    })
    try {
      return await work(admin)
    } finally {
      await admin.close()
    }
  }
  const server = new ServerProcess({
    program: JAVA,
    args: [...JAVA_ARGS, 'kafka.Kafka', 'server.properties'],
    folder,
    killSignal: 'SIGKILL',
    probe: async () => void (await administer((admin) => admin.listTopics())),
  })
  await server.start()
  const createTopic: KafkaServer['createTopic'] = (name, { partitions = 1, messageBytesMax } = {}) =>
    administer(async (admin) => {
      const configs = messageBytesMax ? [{ name: 'max.message.bytes', value: String(messageBytesMax) }] : []
      await admin.createTopics({ topics: [name], partitions, replicas: 1, configs })
      const all = Array.from({ length: partitions }, (_, partitionIndex) => ({
        partitionIndex,
        timestamp: -1n,
      }))
      for (let attempts = 1; ; attempts++, await sleep(100)) {
        try {
          await admin.listOffsets({ topics: [{ name, partitions: all }] })
          await admin.listConsumerGroupOffsets({ groups: ['harness'] })
          return name
        } catch (error) {
          if (attempts === 600) throw error
        }
      }
    })
  const deleteMessages = async (name: string, offset = -1n): Promise<void> => {
    await administer((admin) =>
      admin.deleteRecords({ topics: [{ name, partitions: [{ partition: 0, offset }] }] }),
    )
  }
  return Object.assign(server, { brokers, administer, createTopic, deleteMessages })
}

function configuration({ port, secure }: KafkaServerOptions): string {
  const listeners = [`PLAINTEXT://127.0.0.1:${port}`, `CONTROLLER://127.0.0.1:${port + 1}`]
  const settings = {
    'process.roles': 'broker,controller',
    'node.id': 1,
    listeners: [...listeners, ...(secure ? [`SASL_SSL://127.0.0.1:${secure.port}`] : [])].join(),
    'listener.security.protocol.map': 'PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL',
    'controller.listener.names': 'CONTROLLER',
    'controller.quorum.voters': `1@127.0.0.1:${port + 1}`,
    'log.dirs': 'data',
    'offsets.topic.replication.factor': 1,
    'offsets.topic.num.partitions': 1,
    // Use a short broker session timeout, so that a killed broker can restart quickly. The Kafka controller lets the
    // broker rejoin only after the old session has expired.
    'broker.heartbeat.interval.ms': 500,
    'broker.session.timeout.ms': 3_000,
    'log.cleaner.dedupe.buffer.size': 2 ** 21,
    ...(secure && {
      'ssl.keystore.type': 'PEM',
      'ssl.keystore.certificate.chain': secure.cert.replaceAll('\n', '\\n'),
      'ssl.keystore.key': secure.key.replaceAll('\n', '\\n'),
      'sasl.enabled.mechanisms': 'PLAIN',
      'listener.name.sasl_ssl.plain.sasl.jaas.config': `org.apache.kafka.common.security.plain.PlainLoginModule required user_${secure.username}="${secure.password}";`,
    }),
  }
  return Object.entries(settings)
    .map(([name, value]) => `${name}=${value}\n`)
    .join('')
}
