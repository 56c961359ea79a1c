/** Tests the operator commands against real nodes, while a cluster grows, shrinks and reports its state. */

import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { expect, it, vi } from 'vitest'
import { stringify } from 'yaml'
import { connect } from '../../../src/client/connect.ts'
import { Engine } from '../../../src/engine/engine.ts'
import { RELEASE_VERSION } from '../../../src/wire/release.ts'
import type { NodeViewMessage } from '../../../src/wire/services/admin.ts'
import { launchNode, type Printed } from '../../harness/launch.ts'
import { startCommand, withConnectionOptions } from '../../harness/run-command.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { ObservedNode } from '../../support/clusters/observed-node.ts'
import { ask, runInTerminal } from '../../support/processes/commands.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const PORT = 7920
const ASKED = [`127.0.0.1:${PORT}`, `127.0.0.1:${PORT + 1}`]

const ringcache = (...args: string[]): Promise<Printed> => ask(ASKED, ...args)

async function json<T>(...args: string[]): Promise<T> {
  const { code, stdout, stderr } = await ringcache(...args, '-o', 'json')
  expect(stderr).toBe('')
  expect(code).toBe(0)
  return JSON.parse(stdout) as T
}

const nodes = (count: number): object[] =>
  Array.from({ length: count }, (_, i) => ({
    id: `node${i + 1}`,
    address: `127.0.0.1:${PORT + i}`,
    zone: `zone${i + 1}`,
    dataDir: 'none',
  }))

/** Starts node4 in a separate process, because a node's memory limit counts all memory of its process. */
function startNode4(config: object): { stop(): Promise<void> } {
  const folder = mkdtempSync(path.join(tmpdir(), 'ringcache-commands-'))
  const file = path.join(folder, 'cluster.yaml')
  writeFileSync(file, stringify(config))
  const node = launchNode(file, 'node4', { stdio: ['ignore', 'ignore', 'inherit'] })
  return {
    stop: async () => {
      await node.end('SIGTERM')
      rmSync(folder, { recursive: true })
    },
  }
}

it('a node joins and is decommissioned under load, without a failed write', async () => {
  const more = { replication: { partitions: 32, backlog: '16mb' } }
  await using cluster = await startNodeCluster(PORT, 3, more)
  expect(await ringcache('cluster', 'safe', '--wait')).toMatchObject({ code: 0, stdout: 'safe\n' })
  await using cache = await connect({ ...PATIENT, nodes: cluster.addresses })
  let stop = false
  let writes = 0
  const failures: unknown[] = []
  const load = (async () => {
    for (let i = 0; !stop; i++) {
      try {
        await cache.set(`key:${i % 500}`, i)
        writes++
      } catch (error) {
        failures.push(error)
      }
      await new Promise((resolve) => setTimeout(resolve, 2))
    }
  })()

  const config = { nodes: nodes(4), memory: { limit: '128mb' }, ...more }
  const fourth = startNode4(config)
  try {
    using observed = new ObservedNode(ASKED[0] as string)
    // Returns the number of replicas on node4. The cluster should move replicas to this new node automatically.
    const holds = async (): Promise<number> => {
      const { nodes: list } = await observed.admin.listNodes({})
      const node = list.find(({ nodeId }) => nodeId === 'node4')
      return (node?.primaries ?? 0) + (node?.backups ?? 0)
    }
    await expect.poll(holds, { interval: 100 }).toBeGreaterThan(20)
    expect((await ringcache('cluster', 'rebalance', '--wait')).code).toBe(0)
    expect((await ringcache('cluster', 'safe', '--wait')).code).toBe(0)
    await cancelsTheJoin()
    const left = await ringcache('node', 'decommission', 'node4', '--wait')
    expect(left.stdout).toBe('node4 has left the cluster\n')
    expect(await json<NodeViewMessage[]>('node', 'list')).toHaveLength(3)
    await expect.poll(() => writes).toBeGreaterThan(500)
  } finally {
    stop = true
    await fourth.stop()
  }
  await load
  expect(failures).toEqual([])
})

it('commands report problems through their message and their exit code', async () => {
  await using cluster = await startNodeCluster(PORT, 3, { replication: { partitions: 8, backlog: '16mb' } })
  const drained = await ringcache('node', 'drain', 'node2')
  expect(drained).toMatchObject({ code: 1, stdout: '' })
  expect(drained.stderr).toContain('2 nodes for 3 copies')
  expect((await ringcache('node', 'info', 'nobody')).stderr).toBe(
    'there is no node nobody; there are node1, node2, node3\n',
  )
  expect(await json('region', 'create', 'sessions', '--ttl', '30m', '--size', '64mb')).toMatchObject({
    name: 'sessions',
    ttlMs: 1_800_000,
    sizeBytes: 64 * 1024 * 1024,
  })
  expect(await json('region', 'alter', 'sessions', '--read', 'nearest')).toMatchObject({ read: 'nearest' })
  expect((await ringcache('region', 'drop', 'sessions')).code).toBe(1)
  expect((await ringcache('region', 'drop', 'sessions', '--yes')).stdout).toBe('sessions was dropped\n')
  await cluster.nodes[2]?.close(500)
  await expect.poll(async () => (await ringcache('cluster', 'safe')).code, { interval: 500 }).toBe(4)
  expect((await ringcache('cluster', 'check')).stdout).toMatch(/warning {3}failed: node3/)
  await cluster.close()
  expect(await ringcache('status')).toMatchObject({ code: 2, stdout: '' })
})

it('`status --watch` shows node versions and state changes, and keeps running while no node answers', async () => {
  await using cluster = await startNodeCluster(PORT, 3, { replication: { partitions: 8 } })
  const { child, ended } = startCommand(ASKED, 'status', '--watch')
  try {
    let shown = ''
    child.stdout?.on('data', (chunk: Buffer) => {
      shown += chunk.toString()
    })
    await expect.poll(() => shown).toMatch(new RegExp(`VERSION(\nnode.* ${RELEASE_VERSION}){3}`))
    await cluster.nodes[2]?.close(500)
    await expect.poll(() => shown).toMatch(/^node3 .*failed.* \?$/m)
    await cluster.close()
    await expect.poll(() => shown).toContain('no answer from')
    expect(child.exitCode).toBeNull()
  } finally {
    child.kill('SIGINT')
    await ended
  }
})

it('`cluster verify` names the node whose copy of a value differs, and exits with code 4', async () => {
  await using cluster = await startNodeCluster(PORT, 3, { replication: { partitions: 8 } })
  await using cache = await connect({ ...PATIENT, nodes: cluster.addresses })
  expect((await ringcache('cluster', 'safe', '--wait')).code).toBe(0)
  await cache.set('key', 'value', { durability: 'all' })
  expect(await ringcache('cluster', 'verify')).toMatchObject({
    code: 0,
    stdout: 'no differences in 1 entry of 8 partitions\n',
  })

  const { copyValue } = Engine.prototype
  let faulty: Engine | undefined
  using _ = vi.spyOn(Engine.prototype, 'copyValue').mockImplementation(function (
    this: Engine,
    entry,
    writer,
  ) {
    copyValue.call(this, entry, writer)
    faulty ??= this
    if (this === faulty) writer.uint8(0)
  })
  const { code, stdout } = await ringcache('cluster', 'verify')
  expect(stdout).toMatch(
    /^replicas differ in 1 of 8 partitions\s+NODE +PARTITIONS THAT DIFFER\s+node\d +1\n\n/,
  )
  expect(code).toBe(4)
})

/**
 * Asserts that `cluster cancel` undoes the join of node4 by draining that node, but only if the user confirms the
 * prompt. Call this function after the rebalance onto node4 has ended.
 */
async function cancelsTheJoin(): Promise<void> {
  const isDrained = async (): Promise<boolean> =>
    (await json<NodeViewMessage>('node', 'info', 'node4')).drained
  const refused = await runInTerminal(withConnectionOptions(ASKED, ['cluster', 'cancel']), 'n\n')
  expect(refused).toMatchObject({
    code: 3,
    stderr: expect.stringMatching(/the node that joined is drained. Continue/),
  })
  expect(await isDrained()).toBe(false)
  expect(await ringcache('cluster', 'cancel')).toMatchObject({
    code: 0,
    stderr: expect.stringMatching(/^warning: this will undo.*\nnode4 is being drained/),
  })
  expect(await isDrained()).toBe(true)
}
