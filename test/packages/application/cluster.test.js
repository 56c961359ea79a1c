/** Tests an application that starts its own cluster with the `ringcache` command of the installed package. */

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import net from 'node:net'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { after, before, test } from 'node:test'
import { promisify } from 'node:util'
import { connect } from 'ringcache'

const COMMAND = path.resolve('node_modules/.bin/ringcache')
const folder = mkdtempSync(path.join(tmpdir(), 'ringcache-application-'))
const config = path.join(folder, 'cluster.yaml')
const nodes = []
let addresses = []

/** Returns `count` loopback addresses whose ports are currently free. */
async function freeAddresses(count) {
  const servers = Array.from({ length: count }, () => net.createServer().listen(0, '127.0.0.1'))
  await Promise.all(servers.map((server) => once(server, 'listening')))
  const found = servers.map((server) => `127.0.0.1:${server.address().port}`)
  for (const server of servers) server.close()
  return found
}

before(async () => {
  addresses = await freeAddresses(3)
  const list = addresses.map((address, i) => `  - { id: node${i + 1}, address: '${address}' }\n`)
  writeFileSync(config, `nodes:\n${list.join('')}`)
  for (const [i] of addresses.entries()) {
    const options = { cwd: folder, stdio: ['ignore', 'ignore', 'inherit'] }
    nodes.push(spawn(COMMAND, ['start', '-c', config, '-n', `node${i + 1}`], options))
  }
})

after(async () => {
  for (const node of nodes) {
    if (node.exitCode !== null || node.signalCode !== null) continue
    node.kill()
    await once(node, 'exit')
  }
  rmSync(folder, { recursive: true, force: true })
})

test('a cluster of three nodes keeps serving a client after one node is killed', async () => {
  const cache = await connect({ nodes: addresses, connectTimeout: '60s', timeout: '30s' })
  const keys = Array.from({ length: 100 }, (_, i) => `user:${i}`)
  await cache.mset(keys.map((key, i) => [key, { name: key, since: new Date(i) }]))
  nodes[1].kill('SIGKILL')
  await once(nodes[1], 'exit')
  const expected = keys.map((key, i) => ({ name: key, since: new Date(i) }))
  assert.deepEqual(await cache.mget(keys), expected)
  await cache.close()
})

test('the ringcache status command shows the state of the cluster', async () => {
  const args = ['status', '-o', 'json', '--address', addresses[0], '--timeout', '30s']
  const { stdout } = await promisify(execFile)(COMMAND, args)
  assert.match(stdout, /"node1"/)
})
