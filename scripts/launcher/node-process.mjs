/**
 * Runs one node as a process on this machine: start, stop, kill, state. A pid file identifies the process. Because pids
 * are reused, its command line is compared before any signal is sent.
 */

import { spawn, spawnSync } from 'node:child_process'
import fs from 'node:fs'
import net from 'node:net'
import path from 'node:path'
import { health } from '../healthcheck.mjs'
import { root } from '../prepare.mjs'
import { LauncherError } from './cluster-files.mjs'

const MAIN = path.join(root, 'dist', 'cli', 'main.js')
const STOP_TIMEOUT_MS = 10_000
const POLL_MS = 50

/**
 * Starts the node's process. With `tied`, it ends when this process does.
 * @param {import('./cluster-files.mjs').Cluster} cluster
 * @param {import('./cluster-files.mjs').LaunchedNode} node
 */
export async function startNode(cluster, node, { tied = false } = {}) {
  if (!fs.existsSync(MAIN)) {
    throw new LauncherError(`${path.relative(process.cwd(), MAIN)} is missing: run \`npm run build\` first.`)
  }
  const running = pidOf(node)
  if (running !== undefined) throw new LauncherError(`${node.id} is already running (pid ${running}).`)
  await checkPort(cluster, node)
  fs.rmSync(node.logFile, { force: true })
  fs.mkdirSync(path.dirname(node.logFile), { recursive: true })
  const log = fs.openSync(node.logFile, 'a')
  // The young generation of Node.js 24 would take up to 128 MB of memory.limit.
  const command = [
    '--max-semi-space-size=16',
    MAIN,
    'start',
    '--config',
    cluster.configFile,
    '--node',
    node.id,
  ]
  const child = spawn(process.execPath, command, {
    cwd: path.dirname(cluster.configFile),
    // The IPC channel of a tied child closes when its parent ends, for whatever reason. A separate process group keeps
    // Ctrl-C from reaching the child before the launcher can stop all nodes gracefully.
    stdio: ['ignore', log, log, ...(tied ? ['ipc'] : [])],
    detached: true,
  })
  fs.closeSync(log)
  await new Promise((resolve, reject) => {
    child.once('spawn', resolve)
    child.once('error', (error) =>
      reject(new LauncherError(`${node.id} could not be started: ${error.message}`)),
    )
  })
  fs.writeFileSync(node.pidFile, `${child.pid}\n`)
  if (!tied) child.unref()
  return child
}

/** Waits until every node answers. @throws {LauncherError} naming the node that ended or was not ready in time. */
export async function waitUntilServing(nodes, timeoutMs, onState = () => {}) {
  const giveUpAt = Date.now() + timeoutMs
  const waiting = new Set(nodes)
  while (waiting.size > 0) {
    await Promise.all(
      [...waiting].map(async (node) => {
        const state = await nodeState(node)
        onState(node, state)
        if (state === 'serving') waiting.delete(node)
        else if (state === 'stopped') {
          throw new LauncherError(`${node.id} ended while it started:\n${lastLines(node, 5)}`, 3)
        }
      }),
    )
    if (waiting.size === 0) return
    if (Date.now() > giveUpAt) {
      const late = [...waiting]
      const names = late.map(({ id }) => id).join(', ')
      const logs = late.map(({ logFile }) => logFile).join(', ')
      throw new LauncherError(`${names} did not come to serve within ${timeoutMs / 1000} s. See ${logs}.`, 3)
    }
    await pause(POLL_MS)
  }
}

/**
 * `joining`: the node answers and forwards calls, but the cluster has not admitted (or readmitted) it yet. `foreign`: a
 * node answers that was not started by the launcher.
 * @returns {Promise<'serving' | 'joining' | 'starting' | 'stopped' | 'foreign'>}
 */
export async function nodeState(node) {
  const [answers, replicas] = await Promise.all([
    health(node.address),
    health(node.address, 1000, 'ringcache.replicas'),
  ])
  if (pidOf(node) === undefined) return answers === 'unreachable' ? 'stopped' : 'foreign'
  if (answers !== 'serving') return 'starting'
  return replicas === 'serving' ? 'serving' : 'joining'
}

/** Stops the node gracefully, and kills it when that takes too long. @returns whether it was running */
export async function stopNode(node) {
  const pid = pidOf(node)
  if (pid === undefined) {
    fs.rmSync(node.pidFile, { force: true })
    return false
  }
  signal(pid, 'SIGTERM')
  const giveUpAt = Date.now() + STOP_TIMEOUT_MS
  while (pidOf(node) !== undefined) {
    if (Date.now() > giveUpAt) signal(pid, 'SIGKILL')
    await pause(POLL_MS)
  }
  fs.rmSync(node.pidFile, { force: true })
  return true
}

/** Sends SIGKILL, like a crash. @throws {LauncherError} when the node is not running */
export async function killNode(node) {
  const pid = pidOf(node)
  if (pid === undefined) throw new LauncherError(`${node.id} is not running.`)
  signal(pid, 'SIGKILL')
  while (pidOf(node) !== undefined) await pause(10)
  fs.rmSync(node.pidFile, { force: true })
}

/** The pid of the node's process, if it runs. */
export function pidOf(node) {
  let text
  try {
    text = fs.readFileSync(node.pidFile, 'utf8')
  } catch {
    return undefined
  }
  const pid = Number(text)
  if (!Number.isInteger(pid) || pid <= 0) return undefined
  const command = commandOf(pid)
  return command?.includes(MAIN) && command.includes(`--node ${node.id}`) ? pid : undefined
}

/** Memory in bytes and age in seconds, from the operating system. */
export function processFigures(pid) {
  const result = spawnSync('ps', ['-o', 'rss=,etime=', '-p', String(pid)], { encoding: 'utf8' })
  const [rss, elapsed] = (result.stdout ?? '').trim().split(/\s+/)
  return rss === undefined || elapsed === undefined ? undefined : { rssBytes: Number(rss) * 1024, elapsed }
}

/** The end of a node's log. */
export function lastLines(node, count) {
  try {
    const lines = fs.readFileSync(node.logFile, 'utf8').trimEnd().split('\n').slice(-count)
    return lines.join('\n')
  } catch {
    return '(it has no log)'
  }
}

/** @throws {LauncherError} when the node's port is taken */
export async function checkPort(cluster, node) {
  await checkAddress(cluster, node, 'address')
  if (node.http)
    await checkAddress(cluster, { id: node.id, ...node.http, address: node.http.text }, '`http` address')
}

async function checkAddress(cluster, node, option) {
  const error = await new Promise((resolve) => {
    const probe = net.createServer()
    probe.once('error', resolve)
    probe.listen(node.port, node.host, () => probe.close(() => resolve(undefined)))
  })
  if (error === undefined) return
  if (error.code !== 'EADDRINUSE')
    throw new LauncherError(`${node.id} cannot listen on ${node.address}: ${error.message}`)
  const file = path.relative(process.cwd(), cluster.configFile)
  throw new LauncherError(
    `Port ${node.port} for ${node.id} is already in use by another process.\n` +
      `Stop that process (\`lsof -i :${node.port}\` names it), or give ${node.id} another ${option} in ${file}.`,
  )
}

function commandOf(pid) {
  try {
    const [state] = fs.readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ').at(-1)
    if (state === 'Z') return undefined
    return fs.readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ')
  } catch {
    // There is no /proc, or no such process.
  }
  if (process.platform === 'linux') return undefined
  const result = spawnSync('ps', ['-o', 'stat=,command=', '-p', String(pid)], { encoding: 'utf8' })
  const line = (result.stdout ?? '').trim()
  return line === '' || line.startsWith('Z') ? undefined : line
}

function signal(pid, name) {
  try {
    process.kill(pid, name)
  } catch (error) {
    if (error.code !== 'ESRCH') throw error
  }
}

export function pause(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms))
}
