/** Runs `ringcache events` and `ringcache metrics` as processes against real nodes, one of which is stopped. */

import { expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { MAIN, type Printed } from '../../harness/launch.ts'
import { outputOf, startCommand } from '../../harness/run-command.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { ObservedNode } from '../../support/clusters/observed-node.ts'
import { ask } from '../../support/processes/commands.ts'
import { atLeast, PATIENT } from '../../support/runner/patience.ts'

const PORT = 9120
const ASKED = [`127.0.0.1:${PORT}`, `127.0.0.1:${PORT + 1}`]
/** Paths of regular files, which make a backup fail when they are given as its folder. */
const FILE = MAIN
const OTHER_FILE = import.meta.filename

interface Listed {
  readonly events: readonly {
    readonly nodeId: string
    readonly kind: string
    readonly message: string
    readonly count: number
    readonly details: Readonly<Record<string, unknown>>
  }[]
  readonly missing: readonly { readonly nodeId: string; readonly address: string }[]
}

const ringcache = (...args: string[]): Promise<Printed> => ask(ASKED, ...args)

const startCluster = (): Promise<NodeCluster> =>
  startNodeCluster(PORT, 3, { replication: { partitions: 8, backlog: '16mb' } })
const badBackup = (place: string): Promise<Printed> => ringcache('backup', 'create', 'monday', '--to', place)

it('the commands `events tail` and `metrics show` cover all nodes', async () => {
  await using cluster = await startCluster()
  await using cache = await connect({ ...PATIENT, nodes: cluster.addresses })
  for (let i = 0; i < 100; i++) await cache.set(`key-${i}`, i)
  await cache.get('key-1')
  await cache.get('nothing')

  expect((await badBackup(FILE)).code).not.toBe(0)
  expect((await badBackup(FILE)).code).not.toBe(0)
  const all = await ringcache('events', 'tail', '-o', 'json')
  expect(all).toMatchObject({ code: 0, stderr: '' })
  const { events, missing } = JSON.parse(all.stdout) as Listed
  expect(missing).toEqual([])
  const started = events.filter(({ kind }) => kind === 'node.started')
  expect(started.map(({ nodeId }) => nodeId).sort()).toEqual(['node1', 'node2', 'node3'])
  const failed = events.filter(({ kind }) => kind === 'backup.failed')
  expect(failed).toMatchObject([{ count: 2, details: { action: 'create', backup: 'monday' } }])

  for (const address of cluster.addresses) {
    using observed = new ObservedNode(address)
    await expect.poll(() => observed.figure('ringcache_entries')).toBe(100)
  }
  let text = ''
  const sum = (name: string): number =>
    [...text.matchAll(new RegExp(`^${name}\\{node="node\\d",region="default"\\} (\\d+)$`, 'gm'))]
      .map(([, value]) => Number(value))
      .reduce((a, b) => a + b, 0)
  // Poll until the total number of entries is right. Each node counts only the entries for which it is the primary, so
  // the total can be wrong while primaries move. Such moves go on for a while after a node has stalled.
  const entries = async (): Promise<number> => {
    text = outputOf(await ringcache('metrics', 'show'))
    return sum('ringcache_region_entries')
  }
  await expect.poll(entries).toBe(100)
  expect(sum('ringcache_region_sets_total')).toBe(100)
  const { hits, misses } = await cache.stats()
  expect([sum('ringcache_region_hits_total'), sum('ringcache_region_misses_total')]).toEqual([hits, misses])
  expect(Math.min(hits, misses)).toSatisfy(atLeast(1))
  expect(text.match(/^# TYPE ringcache_entries gauge$/gm)).toHaveLength(1)
  expect(text.match(/^ringcache_entries\{node="node[123]"\} 100$/gm)).toHaveLength(3)
  expect(text).toMatch(/^ringcache_backup_runs_total\{node="node\d",action="create",result="failed"\} 2$/m)
})

it('`events tail` and `metrics show` apply their filters, and name a node that does not answer', async () => {
  await using cluster = await startCluster()
  for (let i = 0; i < 2; i++) await badBackup(FILE)
  const tail = await ringcache('cluster', 'events', '--kind', 'backup', '--since', '10m')
  expect(tail.stdout).toMatch(
    /^\S+Z {2}error {4}node\d {2}backup\.failed {2}create of backup monday failed: .* \(2 times, last \S+Z\)\n$/,
  )
  expect((await ringcache('events', 'tail', '-n', '1')).stdout.split('\n')).toHaveLength(2)
  const wrong = await ringcache('events', 'tail', '--kind', 'snap')
  expect(wrong).toMatchObject({ code: 1, stdout: '' })
  expect(wrong.stderr).toMatch(/there is no event kind snap; use one of node\.started, /)

  const second = await ringcache('metrics', 'show', '--node', 'node2')
  expect(second.stdout).toContain('ringcache_node_serving{node="node2"} 1')
  expect(second.stdout).not.toContain('"node1"')
  expect(await ringcache('metrics', 'show', '--node', 'nobody')).toMatchObject({
    code: 1,
    stderr: 'there is no node nobody; use one of node1, node2, node3\n',
  })

  await cluster.nodes[2]?.close(500)
  const partial = await ringcache('events', 'tail', '-o', 'json')
  expect(partial.code).toBe(2)
  expect(partial.stderr).toMatch(/^missing: node3 \(127\.0\.0\.1:\d+\): no answer from /)
  const seen = JSON.parse(partial.stdout) as Listed
  expect(seen.missing).toMatchObject([{ nodeId: 'node3', address: cluster.addresses[2] }])
  expect(new Set(seen.events.map(({ nodeId }) => nodeId))).toEqual(new Set(['node1', 'node2']))
  const figures = await ringcache('metrics', 'show')
  expect(figures.code).toBe(2)
  expect(figures.stderr).toMatch(/^missing: node3 /)
  expect(figures.stdout).toContain('ringcache_node_serving{node="node1"} 1')
})

it('`events tail --follow` prints events as they occur, and reports a stopped node only once', async () => {
  await using cluster = await startCluster()
  const { child: tail, ended } = startCommand(ASKED, 'events', 'tail', '--follow', '-o', 'json')
  try {
    let out = ''
    let said = ''
    tail.stdout?.on('data', (chunk: Buffer) => {
      out += chunk.toString()
    })
    tail.stderr?.on('data', (chunk: Buffer) => {
      said += chunk.toString()
    })
    const kinds = () =>
      out
        .split('\n')
        .filter((line) => line !== '')
        .map((line) => (JSON.parse(line) as { kind: string }).kind)
    await expect.poll(kinds).toEqual(['node.started', 'node.started', 'node.started'])
    await badBackup(FILE)
    await expect.poll(() => kinds().slice(3)).toEqual(['backup.failed'])
    await cluster.nodes[2]?.close(500)
    await expect.poll(() => said).toMatch(/missing: node3 /)
    await badBackup(OTHER_FILE)
    await expect.poll(() => kinds().filter((kind) => kind === 'backup.failed')).toHaveLength(2)
    await expect.poll(() => kinds().filter((kind) => kind === 'node.down')).toHaveLength(1)
    expect(said.match(/missing: node3/g)).toHaveLength(1)
  } finally {
    tail.kill('SIGINT')
    await ended
  }
})
