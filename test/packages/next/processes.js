/**
 * Starts the processes that the tests need: ringcache nodes, Next.js builds and servers, and the origin server that
 * supplies the application's data.
 */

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
const disks = fs.mkdtempSync(path.join(tmpdir(), 'ringcache-next-'))
process.once('exit', () => fs.rmSync(disks, { recursive: true, force: true }))

export async function until(what, condition) {
  const deadlineMs = performance.now() + 60_000
  while (!(await condition())) {
    if (performance.now() > deadlineMs) throw new Error(`waited in vain until ${what}`)
    await sleep(50)
  }
}

/** Returns `count` ports that are currently free. */
export async function freePorts(count) {
  const servers = Array.from({ length: count }, () => net.createServer().listen(0, '127.0.0.1'))
  await Promise.all(servers.map((server) => once(server, 'listening')))
  const ports = servers.map((server) => server.address().port)
  for (const server of servers) server.close()
  return ports
}

/**
 * Starts the origin server, which returns a value for each name, initially 1. A promise in `held` delays the responses
 * for a name. A delayed response still carries the value that was current when the request arrived. While `isDown` is
 * set, all requests fail.
 */
export async function startOrigin() {
  const origin = { values: new Map(), loads: new Map(), held: new Map(), isDown: false }
  const server = http.createServer(async (request, response) => {
    if (origin.isDown) return response.destroy()
    const name = decodeURIComponent(request.url.slice(1))
    const value = origin.values.get(name) ?? 1
    origin.loads.set(name, (origin.loads.get(name) ?? 0) + 1)
    await origin.held.get(name)
    response.end(String(value))
  })
  await once(server.listen(0, '127.0.0.1').unref(), 'listening')
  return Object.assign(origin, { url: `http://127.0.0.1:${server.address().port}` })
}

/**
 * Writes cluster.yaml, and extracts the cache handler and the Next.js configuration from the guide. The instances read
 * the nodes' addresses from the environment when they start.
 */
export function configure(addresses = []) {
  const list = addresses.map((address, i) => `  - { id: node${i}, address: '${address}' }\n`)
  fs.writeFileSync('cluster.yaml', `nodes:\n${list.join('')}`)
  process.env.NODES = addresses.join()
  const guide = fs.readFileSync('node_modules/ringcache/docs/guide/nextjs.md', 'utf8')
  const forPackage = (code) => code.replace(/(?<=')ringcache(?=['/])/g, process.env.RINGCACHE_PACKAGE)
  const [handler, config] = [...guide.matchAll(/```js\n(.*?)```/gs)].map((match) => forPackage(match[1]))
  fs.writeFileSync('app/direct/route.js', forPackage(fs.readFileSync('app/direct/route.js', 'utf8')))
  // Use a long timeout, because a timeout counts as a cache miss and the test machine may stall for longer than the
  // default.
  const options = "process.env.NODES.split(','), timeout: process.env.TIMEOUT ?? '30s'"
  fs.writeFileSync('cache-handler.mjs', handler.replace("['127.0.0.1:7401']", options))
  fs.writeFileSync('documented.config.mjs', config)
}

/** Starts a node with an empty data directory. */
export function startNode(index) {
  fs.rmSync(`data/node${index}`, { recursive: true, force: true })
  return start([RINGCACHE, 'start', '-c', 'cluster.yaml', '-n', `node${index}`])
}

export const ringcache = (...args) => promisify(execFile)(RINGCACHE, args)

/** Returns the index of the node that serves a key. */
export async function primaryOf(key, address) {
  const { stdout } = await ringcache('key', 'explain', key, '--address', address)
  return Number(/served by\W+node(\d)/.exec(stdout)[1])
}

/** Runs `next build` for a release, and returns the build's output. */
export async function build(release, origin) {
  const env = { ...process.env, ...variables(release, origin), NOTE: 'built' }
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [NEXT, 'build'], { env })
  return stdout + stderr
}

export async function startInstance(release, origin, { hasHandler = true, timeout } = {}) {
  const [port] = await freePorts(1)
  const folder = deployed(`.next-${release}`)
  if (!hasHandler) removeHandler(folder, `.next-${release}`)
  const args = fs.existsSync(`${folder}/server.js`) ? ['server.js'] : [NEXT, 'start', '-H', '127.0.0.1']
  const instance = start(
    args,
    { ...variables(release, origin), HOSTNAME: '127.0.0.1', PORT: port, TIMEOUT: timeout },
    folder,
  )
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

/**
 * Copies a build into a new folder for one instance, and returns that folder. The folder is outside the application, so
 * that a standalone server cannot load missing packages from the application's node_modules.
 */
function deployed(built) {
  const target = fs.mkdtempSync(path.join(disks, 'instance-'))
  const copy = (from, to) =>
    fs.cpSync(from, path.join(target, to), { recursive: true, verbatimSymlinks: true })
  if (fs.existsSync(`${built}/standalone`)) {
    copy(`${built}/standalone`, '.')
  } else {
    for (const name of [
      built,
      'package.json',
      'next.config.mjs',
      'documented.config.mjs',
      'cache-handler.mjs',
    ])
      copy(name, name)
    fs.symlinkSync(path.resolve('node_modules'), path.join(target, 'node_modules'))
  }
  return target
}

/**
 * Removes the cache handler from each copy of the configuration in a deployed folder. This avoids a second build, and
 * is valid because the handler does not affect the built pages.
 */
function removeHandler(folder, built) {
  for (const name of ['server.js', `${built}/required-server-files.json`]) {
    const file = path.join(folder, name)
    if (!fs.existsSync(file)) continue
    const text = fs.readFileSync(file, 'utf8')
    fs.writeFileSync(
      file,
      text.replaceAll(/"(cacheHandler|default|remote)": ?"[^"]*cache-handler\.mjs"/g, '"$1":""'),
    )
  }
  fs.writeFileSync(path.join(folder, 'documented.config.mjs'), 'export default {}')
  fs.rmSync(path.join(folder, 'cache-handler.mjs'))
}

function variables(release, origin) {
  return { NEXT_TELEMETRY_DISABLED: '1', RELEASE: release, ORIGIN: origin.url }
}

function start(args, env = {}, cwd = '.') {
  const child = spawn(process.execPath, args, { cwd, env: { ...process.env, ...env } })
  child.output = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream.setEncoding('utf8').on('data', (text) => {
      child.output += text
    })
  }
  running.add(child)
  return child.on('exit', () => running.delete(child))
}
