/**
 * Provides the clusters for the acceptance tests. These tests import the built package by its name, as an application
 * does, and nothing from src.
 *
 * In a full-size test run, the memory of the nodes is first filled with entries in a separate region. Tests that set a
 * memory limit or require credentials start with empty nodes.
 */

import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type Cache, type ConnectOptions, connect } from 'ringcache'
import { type Admin, connectAdmin } from 'ringcache/admin'
import { CacheNode } from 'ringcache/node'
import { createTestCluster, type TestCluster, type TestClusterOptions } from 'ringcache/testing'
import type { Printed } from '../harness/launch.ts'
import { runCommand } from '../support/processes/commands.ts'
import { fillNodes } from '../support/processes/full-nodes.ts'
import { PATIENT, PATIENT_COMMAND, WAIT_MS_MAX } from '../support/runner/patience.ts'
import { isFull } from '../support/runner/test-size.ts'

const MIB = 1024 * 1024
const FILLER = 'filler'
const FILLER_BYTES = 30_000
const SMALL_NODE = { memoryLimitBytes: 32 * MIB, backlogBytes: 4 * MIB }
/**
 * The options of the client that fills the nodes. `durability: 'all'` keeps followers from falling behind, so all
 * replicas are in sync when the test begins.
 */
const FILLING = { region: FILLER, compression: false, durability: 'all' } as const

export interface VirtualOptions extends TestClusterOptions {
  readonly client?: ConnectOptions
  /** The options of the second client, `other`. By default, both clients have the same options. */
  readonly otherClient?: ConnectOptions
}

export interface VirtualCluster {
  readonly cluster: TestCluster
  /** A client on the machine `app`. */
  readonly cache: Cache
  /** A client on the machine `other`. */
  readonly other: Cache
  sleep(ms: number): Promise<void>
  /** Cuts the machine `app` off from every node. */
  disconnect(): void
}

/**
 * Wraps `test` so that it runs on a new simulated cluster. The cluster's virtual time advances whenever the test waits.
 */
export function virtual(
  { client = {}, otherClient = client, ...options }: VirtualOptions,
  test: (given: VirtualCluster) => Promise<void>,
): () => Promise<void> {
  return async () => {
    const beginsFull = isFull && options.node?.memoryLimitBytes === undefined
    const cluster = await (beginsFull ? createFullCluster(options) : createTestCluster(options))
    try {
      const given: VirtualCluster = {
        cluster,
        cache: await cluster.connect(client),
        other: await cluster.connect(otherClient, 'other'),
        sleep: (ms) => new Promise((resolve) => cluster.time.after(ms, resolve)),
        disconnect() {
          for (const { nodeId } of cluster.nodes) cluster.network.cut('app', nodeId)
        },
      }
      await cluster.run(test(given), 300_000)
    } finally {
      cluster.close()
    }
  }
}

async function createFullCluster({
  node,
  regions = [],
  ...options
}: TestClusterOptions): Promise<TestCluster> {
  const cluster = await createTestCluster({
    ...options,
    node: { ...SMALL_NODE, ...node },
    regions: [...regions, { name: FILLER }],
  })
  const filler = await cluster.connect(FILLING, FILLER)
  await cluster.run(fillNodes(filler, FILLER_BYTES), 600_000)
  await cluster.run(filler.close())
  return cluster
}

/**
 * Runs a cluster inside the test process, on real sockets and from a generated cluster.yaml. The nodes are named
 * `node1`, `node2` and so on. They run in embedded mode, so that the test's own heap does not count against the nodes'
 * memory limit.
 */
export class RealCluster {
  readonly folder: string = mkdtempSync(join(tmpdir(), 'ringcache-acceptance-'))
  readonly file: string = join(this.folder, 'cluster.yaml')
  readonly addresses: readonly string[]
  readonly #firstPort: number
  readonly #nodes = new Map<string, CacheNode>()
  readonly #clients: { close(): Promise<void> }[] = []
  #beginsFull = false

  /** Uses 20 ports starting at `firstPort`. The upper ten ports are for HTTP. */
  constructor(firstPort: number, count: number) {
    this.#firstPort = firstPort
    this.addresses = Array.from({ length: count }, (_, i) => `127.0.0.1:${firstPort + i}`)
  }

  /** The base URL of the HTTP server of `node1`. */
  get url(): string {
    return `http://127.0.0.1:${this.#firstPort + 10}`
  }

  /**
   * Writes cluster.yaml.
   * @param yaml all sections except `nodes` and `log`
   * @param options additional options for individual nodes, keyed by node id
   */
  configure(yaml: string, options: Readonly<Record<string, object>> = {}): this {
    const nodes = this.addresses.map((address, i) => {
      const [id, http] = [`node${i + 1}`, `127.0.0.1:${this.#firstPort + 10 + i}`]
      return `  - ${JSON.stringify({ id, address, http, ...options[id] })}`
    })
    this.#beginsFull = isFull && !/^(memory|auth):/m.test(yaml)
    const memory = this.#beginsFull ? ['memory: { limit: 128mb }'] : []
    writeFileSync(this.file, ['nodes:', ...nodes, 'log: { level: silent }', ...memory, yaml].join('\n'))
    return this
  }

  /** Starts the given nodes, or by default all nodes, and waits until they serve. */
  async start(nodeIds: readonly string[] = this.addresses.map((_, i) => `node${i + 1}`)): Promise<void> {
    const isFirstStart = this.#nodes.size === 0
    for (const nodeId of nodeIds)
      this.#nodes.set(nodeId, await CacheNode.start({ config: this.file, nodeId, isEmbedded: true }))
    await Promise.all([...this.#nodes.values()].map((node) => node.whenServing(WAIT_MS_MAX)))
    if (isFirstStart && this.#beginsFull) await this.#fill()
  }

  async stop(nodeId: string): Promise<void> {
    await this.#nodes.get(nodeId)?.close()
    this.#nodes.delete(nodeId)
  }

  async connect(options: ConnectOptions = {}): Promise<Cache> {
    const cache = await connect({ nodes: this.addresses, ...PATIENT, ...options })
    this.#clients.push(cache)
    return cache
  }

  async admin(): Promise<Admin> {
    const admin = await connectAdmin({ nodes: this.addresses, ...PATIENT })
    this.#clients.push(admin)
    return admin
  }

  /** Runs `ringcache` against this cluster. */
  command(...args: string[]): Promise<Printed> {
    return runCommand([...args, '--config', this.file, ...PATIENT_COMMAND])
  }

  async close(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()))
    await Promise.all([...this.#nodes.values()].map((node) => node.close(1000)))
    rmSync(this.folder, { recursive: true, force: true })
  }

  async #fill(): Promise<void> {
    const admin = await this.admin()
    await admin.regions.create(FILLER)
    const filler = await this.connect(FILLING)
    await fillNodes(filler, FILLER_BYTES)
    await Promise.all([admin.close(), filler.close()])
  }
}

/** Returns `count` numbered keys. For example, `numbered('a', 2)` is `['a:0', 'a:1']`. */
export function numbered(prefix: string, count: number): string[] {
  return Array.from({ length: count }, (_, i) => `${prefix}:${i}`)
}

/** Returns entries for `mset` in which each value equals its key. */
export function entriesOf(keys: readonly string[]): [string, string][] {
  return keys.map((key) => [key, key])
}

/** Whether `ringcache` stands for the package ringcache-client in this run, which has no embedded node. */
export const isClientPackage: boolean = process.env['RINGCACHE_CLIENT_PACKAGE'] !== undefined
