/**
 * A test cluster of three members, a spare node and one node of another site. Each node runs in its own memory cgroup.
 * Disposing of the cluster also closes the clients from `connect` and kills the commands from `launch`.
 */

import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parse, stringify } from 'yaml'
import type { Cache } from '../../src/client/cache.ts'
import type { ConnectOptions } from '../../src/client/options/client-options.ts'
import { partitionCountFor } from '../../src/topology/placement/partition-count.ts'
import { TestAuthority } from '../harness/certificates.ts'
import { ClusterNode } from '../harness/cluster/cluster-node.ts'
import { connectOf } from '../harness/dist.ts'
import { launchCommand, launchService, mainOf, type Running } from '../harness/launch.ts'
import { accepts } from '../harness/processes.ts'
import { outputOf, withConnectionOptions } from '../harness/run-command.ts'
import { BUCKET, S3_KEY, S3_SECRET, s3ServerInstalled, startS3Server } from '../support/backup/s3-server.ts'
import { keysText } from '../support/clients/encryption-keys.ts'
import { PATIENT, PATIENT_REPLICATION } from '../support/runner/patience.ts'
import { MemoryGroup } from './memory-group.ts'
import type { Plan } from './plan.ts'
import { Refusals } from './refusals.ts'
import { connectOnlyTo } from './relayed-client.ts'

export interface Setting {
  /** The folder of a built checkout. */
  readonly build: string
  readonly firstPort: number
  /** The number of bytes by which each cgroup's limit exceeds `memory.limit`. */
  readonly extraBytes: number
}

const MEMBERS = ['node1', 'node2', 'node3']
const IDS = [...MEMBERS, 'spare', 'remote']

export class LimitedCluster implements AsyncDisposable {
  readonly folder: string
  readonly build: string
  readonly groups: Map<string, MemoryGroup> = new Map()
  readonly refusals: Refusals = new Refusals()
  /** The file of the certificate authority, if the nodes use TLS. */
  readonly ca: string | undefined
  readonly #plan: Plan
  readonly #setting: Setting
  readonly #nodes = new Map<string, ClusterNode>()
  readonly #cleanups: (() => unknown)[] = []
  #isDisposed = false

  constructor(plan: Plan, setting: Setting, folder: string) {
    this.folder = folder
    this.build = setting.build
    this.ca = plan.hasTls ? join(folder, 'ca.crt') : undefined
    this.#plan = plan
    this.#setting = setting
  }

  /**
   * The number of partitions. Even seeds use 1,024, and odd seeds use the much smaller default of a new cluster.
   *
   * A run in which a node joins always uses the default. Nodes under load hand over only a few partitions per second,
   * so a join with 1,024 partitions would take minutes.
   */
  get partitionCount(): number {
    const { seed, operations } = this.#plan
    return seed % 2 === 1 || operations.includes('join') ? partitionCountFor(MEMBERS.length) : 1024
  }

  get members(): ClusterNode[] {
    return MEMBERS.map((id) => this.node(id))
  }

  get addresses(): string[] {
    return MEMBERS.map((id) => this.addressOf(id))
  }

  /** A description of each node process that has ended unexpectedly. */
  get deaths(): string[] {
    return [...this.#nodes].flatMap(([id, node]) =>
      this.groups.get(id)?.killCount
        ? [`the kernel killed a process of ${id} for lack of memory`]
        : node.surprises,
    )
  }

  /** Prepares all nodes, and starts the three members. */
  async start(): Promise<void> {
    if (this.ca !== undefined) await this.#writeCertificates(this.ca)
    const backup = this.#plan.operations.includes('s3') ? await this.#startBucket() : undefined
    for (const [at, id] of IDS.entries()) {
      assert(
        !(await accepts(this.#setting.firstPort + at)),
        `${this.addressOf(id)} is in use; pass another --port`,
      )
      this.#addNode(id, { ...this.#configuration(id), backup })
    }
    await Promise.all(this.members.map((node) => node.start()))
    await this.untilSafe()
  }

  node(id: string): ClusterNode {
    return this.#nodes.get(id) ?? assert.fail(`there is no node ${id}`)
  }

  addressOf(id: string): string {
    return `127.0.0.1:${this.#setting.firstPort + IDS.indexOf(id)}`
  }

  /** Returns the records of a node's log that have this message. */
  logged(id: string, message: string): Record<string, unknown>[] {
    const lines = readFileSync(join(this.folder, `${id}.log`), 'utf8')
      .split('\n')
      .slice(0, -1)
    return lines.filter((line) => line.includes(`"msg":"${message}"`)).map((line) => JSON.parse(line))
  }

  /** @param only the one member that the client can reach, and that therefore relays for it */
  async connect(options: ConnectOptions = {}, only?: string): Promise<Cache<Uint8Array>> {
    this.#assertOpen()
    const connect =
      only === undefined
        ? await connectOf(this.build)
        : connectOnlyTo(this.addressOf(only), this.addressOf('remote'))
    const cache = await connect<Uint8Array>({
      nodes: this.addresses,
      ...PATIENT,
      newCluster: 'refuse',
      retry: (attempt, error) => this.refusals.retry(attempt, error),
      ...(this.ca === undefined ? {} : { tls: { ca: this.ca } }),
      compression: this.#plan.content === 'compressed',
      // Clients encrypt with the key `old`, whereas CLI commands encrypt with the key `new` (see `launch`). This gives
      // `key reencrypt` entries to re-encrypt.
      encryption: { keys: keysText('old', 'new'), enabled: this.#plan.isEncrypted },
      ...options,
    })
    // Do not await `close`, because a client with pending writes keeps trying to flush them until its timeout.
    this.#cleanups.push(() => void cache.close().catch(() => {}))
    return cache
  }

  /**
   * Starts a ringcache command outside the cgroups.
   * @param line the command's arguments, separated by spaces
   */
  launch(line: string, addresses: readonly string[] = this.addresses): Running {
    this.#assertOpen()
    const running = (line === 'site sync' ? launchService : launchCommand)(
      withConnectionOptions(addresses, line.split(' ')),
      {
        main: mainOf(this.build),
        cwd: this.folder,
        env: { RINGCACHE_CA: this.ca, RINGCACHE_ENCRYPTION_KEYS: keysText('new', 'old') },
      },
    )
    this.#cleanups.push(() => running.child.kill('SIGKILL'))
    return running
  }

  /**
   * Runs the commands in sequence.
   * @throws if a command exits with a code other than 0
   */
  async run(...lines: readonly string[]): Promise<void> {
    for (const line of lines) {
      const printed = await this.launch(line).ended
      outputOf({ ...printed, stderr: `${line}: ${printed.stderr.slice(-1000)}` })
    }
  }

  /** Changes the memory limit of the members and their cgroups. The members must not be running. */
  setLimit(limitBytes: number): void {
    for (const id of MEMBERS) {
      const configFile = join(this.folder, `${id}.yaml`)
      writeFileSync(
        configFile,
        stringify({ ...parse(readFileSync(configFile, 'utf8')), memory: { limit: limitBytes } }),
      )
      this.groups.get(id)?.setLimit(limitBytes, this.#setting.extraBytes)
    }
  }

  async untilSafe(): Promise<void> {
    // Connect a client first, to wait until the cluster has started. The command `cluster safe` does not wait for a
    // cluster to start.
    await (await this.connect()).close()
    await this.run('cluster safe --wait')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isDisposed = true
    await Promise.all([...this.#nodes.values()].map((node) => node.kill()))
    await Promise.all(this.#cleanups.map((cleanup) => cleanup()))
  }

  /**
   * Throws once the cluster is disposed, so that a leftover operation of a failed run cannot reach the cluster of the
   * next seed.
   */
  #assertOpen(): void {
    assert(!this.#isDisposed, 'the run has ended')
  }

  #addNode(id: string, configuration: object): void {
    const group = new MemoryGroup(id, this.#plan.limitBytes, this.#setting.extraBytes)
    this.groups.set(id, group)
    this.#cleanups.push(() => group[Symbol.asyncDispose]())
    const configFile = join(this.folder, `${id}.yaml`)
    writeFileSync(configFile, stringify(configuration))
    const env = {
      NODE_ENV: 'production',
      RINGCACHE_ENCRYPTION_KEYS: this.#plan.isEncrypted ? keysText('old') : '',
      // With these settings, the AWS SDK contacts only the local server.
      HOME: this.folder,
      AWS_PROFILE: '',
      AWS_EC2_METADATA_DISABLED: 'true',
      AWS_ACCESS_KEY_ID: S3_KEY,
      AWS_SECRET_ACCESS_KEY: S3_SECRET,
    }
    const node = new ClusterNode({
      id,
      main: mainOf(this.build),
      configFile,
      dataDir: join(this.folder, 'data', id),
      logFile: join(this.folder, `${id}.log`),
      clock: undefined,
      network: {
        kind: 'direct',
        addressOf: () => this.addressOf(id),
        nodeIsUp: () => {},
        launch: (_, command, args) => {
          this.#assertOpen()
          return { ...group.enclose(command, args), env }
        },
      },
    })
    this.#nodes.set(id, node)
  }

  #configuration(ownId: string): object {
    const { limitBytes, hasTls, isEncrypted, operations } = this.#plan
    const ids = ownId === 'remote' ? [ownId] : [...new Set([...MEMBERS, ownId])]
    return {
      name: ownId === 'remote' ? 'remote' : 'home',
      nodes: ids.map((id) => ({ id, address: this.addressOf(id) })),
      memory: { limit: limitBytes },
      replication: { ...PATIENT_REPLICATION, partitions: this.partitionCount },
      regions: { budgeted: { size: '16mb' }, crowd: { size: '32mb' }, behind: { write: 'behind' } },
      // Use a short snapshot interval if this run tests snapshots, because no command can trigger a snapshot. The
      // interval also applies during the run's other operations.
      snapshots: { interval: operations.includes('snapshots') ? '4s' : '1h' },
      maintenance: {
        tasks: [
          { type: 'cleanup', olderThan: '1s', regions: ['default'] },
          { type: 'compact', threshold: 0.01 },
        ],
      },
      tls: hasTls ? { folder: this.folder } : undefined,
      encryption: isEncrypted ? {} : undefined,
    }
  }

  async #writeCertificates(caFile: string): Promise<void> {
    const authority = await TestAuthority.create()
    writeFileSync(caFile, authority.ca)
    for (const name of IDS) {
      const { cert, key } = await authority.node({ name })
      writeFileSync(join(this.folder, `${name}.crt`), cert)
      writeFileSync(join(this.folder, `${name}.key`), key, { mode: 0o600 })
    }
  }

  /**
   * Starts the local S3 server.
   * @returns the `backup` section of cluster.yaml that points to this server
   */
  async #startBucket(): Promise<object> {
    assert(s3ServerInstalled, 'the S3 server is missing; run scripts/install-services.sh s3')
    const server = await startS3Server()
    this.#cleanups.push(() => server.stop())
    return { storage: { type: 's3', bucket: BUCKET, region: 'us-east-1', endpoint: server.endpoint } }
  }
}
