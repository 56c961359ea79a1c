/**
 * Runs a single Cassandra node for tests and benchmarks. `scripts/install-services.sh cassandra` installs Cassandra.
 */

import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import cassandra from 'cassandra-driver'
import { findProgram, ServerProcess } from './server-process.ts'

/** Options for `cassandraStore` and for a client of the driver. */
export interface CassandraAccess {
  readonly contactPoints: string[]
  readonly localDataCenter: string
  readonly credentials: { readonly username: string; readonly password: string }
  readonly keyspace: string
}

export type CassandraServer = ServerProcess & { readonly access: CassandraAccess }

const LIBRARIES = fileURLToPath(new URL('../../../.ringcache/services/cassandra/lib', import.meta.url))
/**
 * The Java executable. Cassandra 5.0 runs only on Java 17 and 11, so these versions are preferred to the system's
 * default Java.
 */
const JAVA =
  ['17', '11']
    .flatMap((release) =>
      ['amd64', 'arm64'].map((cpu) => `/usr/lib/jvm/java-${release}-openjdk-${cpu}/bin/java`),
    )
    .find((file) => existsSync(file)) ?? findProgram('java')
const OPENED_PACKAGES = [
  ...['io', 'nio', 'lang', 'lang.reflect', 'util', 'util.concurrent', 'util.concurrent.atomic'].map(
    (name) => `java.base/java.${name}`,
  ),
  ...['sun.nio.ch', 'jdk.internal.misc', 'jdk.internal.ref'].map((name) => `java.base/${name}`),
  'java.rmi/sun.rmi.registry',
]
const LOGGING = `<configuration>
  <appender name="out" class="ch.qos.logback.core.ConsoleAppender"><encoder><pattern>%d %level %msg%n</pattern></encoder></appender>
  <root level="WARN"><appender-ref ref="out"/></root>
</configuration>`

export const cassandraInstalled: boolean = JAVA !== undefined && existsSync(LIBRARIES)

/** Returns the options for connecting to the server on `port` as the default superuser. */
export function cassandraAccess(port: number): CassandraAccess {
  return {
    contactPoints: [`127.0.0.1:${port}`],
    localDataCenter: 'datacenter1',
    credentials: { username: 'cassandra', password: 'cassandra' },
    keyspace: 'ringcache',
  }
}

/**
 * Starts a server with an empty keyspace on `port` and `port + 1`. Writes are synced to disk, so they survive `kill`.
 */
export async function startCassandra(port: number): Promise<CassandraServer> {
  if (JAVA === undefined || !cassandraInstalled)
    throw new Error('Cassandra or Java is missing: run scripts/install-services.sh cassandra')
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-cassandra-'))
  writeFileSync(join(folder, 'cassandra.yaml'), configuration(port))
  writeFileSync(join(folder, 'logback.xml'), LOGGING)
  const agent = readdirSync(LIBRARIES).find((name) => name.startsWith('jamm-')) ?? 'jamm.jar'
  const args = [
    ...[
      '-Xms512m',
      '-Xmx1g',
      '-XX:TieredStopAtLevel=1',
      '-XX:+UseSerialGC',
      `-javaagent:${join(LIBRARIES, agent)}`,
    ],
    ...OPENED_PACKAGES.map((name) => `--add-opens=${name}=ALL-UNNAMED`),
    `-Dcassandra.config=${pathToFileURL(join(folder, 'cassandra.yaml'))}`,
    '-Dcassandra.storagedir=data',
    '-Dcassandra-foreground=yes',
    '-Dcassandra.skip_wait_for_gossip_to_settle=0',
    '-Dcassandra.superuser_setup_delay_ms=0',
    '-Dcassandra.auth_bcrypt_gensalt_log2_rounds=4',
    '-Dlogback.configurationFile=logback.xml',
    ...['-cp', join(LIBRARIES, '*'), 'org.apache.cassandra.service.CassandraDaemon'],
  ]
  const probe = (): Promise<void> => createKeyspace(port)
  const server = new ServerProcess({ program: JAVA, args, folder, killSignal: 'SIGKILL', probe })
  await server.start()
  return Object.assign(server, { access: cassandraAccess(port) })
}

function configuration(port: number): string {
  return `partitioner: Murmur3Partitioner
endpoint_snitch: SimpleSnitch
authenticator: PasswordAuthenticator
commitlog_sync: batch
auto_snapshot: false
# The defaults of 2 to 12 s are too short for a machine that stalls.
read_request_timeout: 60s
range_request_timeout: 60s
write_request_timeout: 60s
request_timeout: 60s
native_transport_timeout: 60s
listen_address: 127.0.0.1
rpc_address: 127.0.0.1
native_transport_port: ${port}
storage_port: ${port + 1}
seed_provider:
  - class_name: org.apache.cassandra.locator.SimpleSeedProvider
    parameters: [{ seeds: "127.0.0.1:${port + 1}" }]
`
}

async function createKeyspace(port: number): Promise<void> {
  // Probe with a plain socket first, which is cheaper than creating a client while the server is still starting.
  const socket = connect(port, '127.0.0.1')
  await once(socket, 'connect')
  socket.destroy()
  const { keyspace, ...access } = cassandraAccess(port)
  const client = new cassandra.Client({
    ...access,
    isMetadataSyncEnabled: false,
    monitorReporting: { enabled: false },
  })
  try {
    await client.execute(
      `create keyspace if not exists ${keyspace} with replication = {'class': 'SimpleStrategy', 'replication_factor': 1}`,
    )
  } finally {
    await client.shutdown()
  }
}
