/**
 * `npm run bench -- first-get` measures the CPU time that a new process needs to import a client, connect and read one
 * value, for ringcache and ioredis. Short-lived processes, such as serverless functions and tests, pay this cost at
 * each start. The clients are measured alternately, so that other load on the machine affects them equally.
 */

import { deepStrictEqual } from 'node:assert'
import { execFile } from 'node:child_process'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { promisify } from 'node:util'
import { Redis } from 'ioredis'
import type { CommandLine } from '../test/harness/command-line.ts'
import { median } from '../test/harness/statistics.ts'
import { runCommand } from './command.ts'
import { connectRingcache } from './peers/clients/ringcache.ts'
import type { Servers } from './peers/peer.ts'
import { startRedis } from './peers/servers/redis.ts'
import { startRingcache } from './peers/servers/ringcache.ts'

const usage = `npm run bench -- first-get [options]

  --rounds N       processes of each client (30)
  --build DIR      also measures the client of the built checkout there
  --port-base N    first of the 4 loopback ports used (8300)
`

const PROGRAM = join(import.meta.dirname, 'first-get', 'program.mjs')
const KEY = 'user:1'
const VALUE = { id: 1, name: 'Ada', roles: ['admin'] }

type Options = ReturnType<typeof parse>

interface Times {
  readonly clientUs: number
  readonly processUs: number
}

/** Runs the benchmark and returns the exit code: 0 on success, or 2 for invalid arguments. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage, parse, run: measure })
}

function parse(given: CommandLine) {
  return {
    rounds: given.whole('rounds', 30, 1, 10_000),
    build: given.text('build'),
    firstPort: given.whole('port-base', 8300, 1, 65_532),
  }
}

async function measure(options: Options): Promise<number> {
  const redis = await startRedis('redis-single', options.firstPort)
  let cluster: Servers | undefined
  try {
    cluster = await startRingcache(options.firstPort + 1, {})
    await fill(redis, cluster)
    await compare(options, redis, cluster)
  } finally {
    await Promise.all([redis.stop(), cluster?.stop()])
  }
  return 0
}

async function fill(redis: Servers, cluster: Servers): Promise<void> {
  const ioredis = new Redis(redis.addresses.join())
  await ioredis.set(KEY, JSON.stringify(VALUE))
  await ioredis.quit()
  const cache = await connectRingcache<typeof VALUE>(cluster.addresses)
  await cache.set(KEY, VALUE)
  await cache.close()
}

async function compare({ rounds, build }: Options, redis: Servers, cluster: Servers): Promise<void> {
  const subject = (name: string, module: string, servers: Servers) => ({
    name,
    args: [PROGRAM, module, KEY, ...servers.addresses],
    times: [] as Times[],
  })
  const base = subject('ioredis', 'ioredis', redis)
  const subjects = [base, subject('ringcache', 'ringcache', cluster)]
  if (build !== undefined)
    subjects.push(subject('--build', pathToFileURL(resolve(build, 'dist/lib/index.js')).href, cluster))
  for (let round = 0; round < rounds; round++) {
    for (const { args, times } of subjects) {
      // The process gets an empty environment, because NODE_COMPILE_CACHE or NODE_OPTIONS would change the result.
      const { stdout } = await promisify(execFile)(process.execPath, args, { env: {} })
      const { value, ...measured } = JSON.parse(stdout) as Times & { value: unknown }
      deepStrictEqual(value, VALUE)
      times.push(measured)
    }
  }
  console.log(`Node.js ${process.versions.node}, medians of ${rounds} processes\n`)
  console.log('| client | import and first get, CPU ms | × ioredis | whole process, CPU ms | × ioredis |')
  console.log('|---|--:|--:|--:|--:|')
  for (const { name, times } of subjects) {
    const figures = (['clientUs', 'processUs'] as const).flatMap((kind) => {
      const [us = 0, baseUs = 0] = [times, base.times].map((all) => median(all.map((one) => one[kind])))
      return [(us / 1000).toFixed(0), (us / baseUs).toFixed(2)]
    })
    console.log(`| ${[name, ...figures].join(' | ')} |`)
  }
}
