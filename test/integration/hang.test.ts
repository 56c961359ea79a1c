/** Real processes that are stopped (SIGSTOP) until the others hold them dead, and go on: each fails once and returns once. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { Readable } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { stringify } from 'yaml'
import { type Launched, launchNode } from '../../scripts/harness/launch.ts'
import { until } from '../support/patience.ts'
import { folderForSuite } from '../support/temporary-folder.ts'

const FIRST_PORT = 7_960
/** A verdict that does not wait for a new silence comes within this time. */
const CALM_MS = 2_500

/** By epoch, what was committed about nodes, as any process logged it. */
const changes = new Map<number, readonly string[]>()
const folder = folderForSuite()
let nodes: readonly Launched[]

const committed = (kind: string): number =>
  [...changes.values()].flat().filter((change) => change === kind).length

beforeAll(async () => {
  const config = join(folder, 'cluster.yaml')
  const list = [0, 1, 2].map((i) => ({ id: `node${i + 1}`, address: `127.0.0.1:${FIRST_PORT + i}` }))
  writeFileSync(config, stringify({ name: 'hang', nodes: list, log: { level: 'debug' } }))
  const founded = new Set<string>()
  nodes = list.map(({ id }) => {
    const node = launchNode(config, id, { stdio: ['ignore', 'pipe', 'inherit'] })
    createInterface({ input: node.child.stdout as Readable }).on('line', (line) => {
      const entry = JSON.parse(line) as { msg: string; epoch: number; changes?: readonly string[] }
      if (entry.msg !== 'topology') return
      founded.add(id)
      if (entry.changes !== undefined) changes.set(entry.epoch, entry.changes)
    })
    return node
  })
  await until(() => founded.size === list.length)
  await sleep(CALM_MS)
})

afterAll(async () => {
  for (const node of nodes) await node.end('SIGKILL')
})

it.each([0, 1, 2])('process %i fails once and returns once', async (at) => {
  const before = { failed: committed('NodeFailed'), joined: committed('NodeJoined') }
  nodes[at]?.child.kill('SIGSTOP')
  // The voters that are left commit it; one of them logs that.
  await until(() => committed('NodeFailed') > before.failed)
  await sleep(CALM_MS)
  nodes[at]?.child.kill('SIGCONT')
  await until(() => committed('NodeJoined') > before.joined)
  await sleep(CALM_MS)
  expect(committed('NodeFailed') - before.failed).toBe(1)
  expect(committed('NodeJoined') - before.joined).toBe(1)
})
