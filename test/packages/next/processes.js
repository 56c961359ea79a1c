/** The processes around the test: nodes, builds and servers of Next.js, and the source of the application's data. */

import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import fs from 'node:fs'
import http from 'node:http'
import net from 'node:net'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'

const NEXT = 'node_modules/next/dist/bin/next'
const RINGCACHE = 'node_modules/.bin/ringcache'
const running = new Set()

export async function until(what, condition) {
  const deadlineMs = performance.now() + 60_000
  while (!(await condition())) {
    if (performance.now() > deadlineMs) throw new Error(`waited in vain until ${what}`)
    await sleep(50)
  }
}

/** Ports that are free at the moment. */
export async function freePorts(count) {
  const servers = Array.from({ length: count }, () => net.createServer().listen(0, '127.0.0.1'))
  await Promise.all(servers.map((server) => once(server, 'listening')))
  const ports = servers.map((server) => server.address().port)
  for (const server of servers) server.close()
  return ports
}

/** Each name has a value that begins at 1. `held` delays the answers for a name, with the value at the time of the request. */
export async function startOrigin() {
  const [values, loads, held] = [new Map(), new Map(), new Map()]
  const server = http.createServer(async (request, response) => {
    const name = request.url.slice(1)
    const value = values.get(name) ?? 1
    loads.set(name, (loads.get(name) ?? 0) + 1)
    await held.get(name)
    response.end(String(value))
  })
  await once(server.listen(0, '127.0.0.1').unref(), 'listening')
  return { url: `http://127.0.0.1:${server.address().port}`, values, loads, held }
}

/** Writes cluster.yaml, and the two files of the guide with the addresses of these nodes. */
export function configure(addresses) {
  const list = addresses.map((address, i) => `  - { id: node${i}, address: '${address}' }\n`)
  fs.writeFileSync('cluster.yaml', `nodes:\n${list.join('')}`)
  const guide = fs.readFileSync('node_modules/ringcache/docs/guide/nextjs.md', 'utf8')
  const [handler, config] = [...guide.matchAll(/```js\n(.*?)```/gs)].map((match) => match[1])
  // A timeout counts as a miss, and a busy machine exceeds the default.
  const options = `${JSON.stringify(addresses)}, timeout: '4s'`
  fs.writeFileSync('cache-handler.mjs', handler.replace("['127.0.0.1:7401']", options))
  fs.writeFileSync('documented.config.mjs', config)
}

export function startNode(index) {
  return start([RINGCACHE, 'start', '-c', 'cluster.yaml', '-n', `node${index}`])
}

/** Returns the index of the node that serves a key. */
export async function primaryOf(key, address) {
  const { stdout } = await promisify(execFile)(RINGCACHE, ['key', 'explain', key, '--address', address])
  return Number(/served by\W+node(\d)/.exec(stdout)[1])
}

/** Returns the output. */
export async function build(release, origin) {
  const env = { ...process.env, ...variables(release, origin) }
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [NEXT, 'build'], { env })
  return stdout + stderr
}

export async function startInstance(release, origin) {
  const [port] = await freePorts(1)
  const standalone = `.next-${release}/standalone`
  const args = fs.existsSync(standalone) ? [deployed(standalone)] : [NEXT, 'start', '-H', '127.0.0.1']
  const instance = start(args, { ...variables(release, origin), HOSTNAME: '127.0.0.1', PORT: port })
  await until('Next.js is ready', () => instance.output.includes('Ready'))
  return Object.assign(instance, { url: `http://127.0.0.1:${port}` })
}

export async function kill(child) {
  if (!running.has(child)) return
  child.kill('SIGKILL')
  await once(child, 'exit')
}

export async function killAll() {
  await Promise.all([...running].map(kill))
}

/** Moves a standalone server to where it cannot find the packages of the application. */
function deployed(folder) {
  const target = fs.mkdtempSync(path.join(tmpdir(), 'ringcache-next-'))
  fs.cpSync(folder, target, { recursive: true })
  process.once('exit', () => fs.rmSync(target, { recursive: true, force: true }))
  return path.join(target, 'server.js')
}

function variables(release, origin) {
  return { NEXT_TELEMETRY_DISABLED: '1', RELEASE: release, ORIGIN: origin.url }
}

function start(args, env = {}) {
  const child = spawn(process.execPath, args, { env: { ...process.env, ...env } })
  child.output = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream.setEncoding('utf8').on('data', (text) => {
      child.output += text
    })
  }
  running.add(child)
  return child.on('exit', () => running.delete(child))
}
