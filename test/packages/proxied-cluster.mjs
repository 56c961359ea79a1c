/** Starts three nodes and a Redis proxy in the folder of a package test, using the commands from the guide. */

import { execFile, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { freePort } from './documented-example.mjs'

const RINGCACHE = 'node_modules/.bin/ringcache'

export async function startProxiedCluster() {
  const addresses = new Set()
  while (addresses.size < 4) addresses.add(`127.0.0.1:${await freePort()}`)
  const [http, ...rest] = addresses
  const nodes = rest.map((address, i) => ({ id: `node${i + 1}`, address }))
  writeFileSync(
    'cluster.yaml',
    JSON.stringify({ nodes, memory: { limit: '256mb' }, replication: { partitions: 64 } }),
  )
  execFileSync(RINGCACHE, ['up', '--detach'])
  const proxies = []
  async function addProxy(...flags) {
    const args = ['proxy', '--listen', '127.0.0.1:0', '--timeout', '30s', '--output', 'json', ...flags]
    const proxy = spawn(RINGCACHE, args, { stdio: ['ignore', 'pipe', 'inherit'] })
    proxies.push(proxy)
    const [line] = await once(proxy.stdout, 'data')
    return JSON.parse(line).url
  }
  return {
    url: await addProxy('--http', http),
    addProxy,
    metrics: async () => (await fetch(`http://${http}/metrics`)).text(),
    killNode: () => process.kill(Number(readFileSync('.ringcache/node2.pid', 'utf8')), 'SIGKILL'),
    async rollingRestart() {
      const run = (...words) => promisify(execFile)(RINGCACHE, words)
      for (const { id } of nodes) {
        const pid = Number(readFileSync(`.ringcache/${id}.pid`, 'utf8'))
        process.kill(pid, 'SIGTERM')
        while (existsSync(`/proc/${pid}/cwd`)) await sleep(50)
        await run('up', '--detach')
        await run('cluster', 'safe', '--wait')
      }
    },
    stop() {
      for (const proxy of proxies) proxy.kill('SIGKILL')
      execFileSync(RINGCACHE, ['down'])
    },
  }
}
