/**
 * `npm run bench -- messages` measures how many messages per second reach ten subscribers, on three ringcache nodes and
 * on one redis-server. One process holds the publisher and the subscribers, each with its own connections. The
 * publisher keeps a fixed number of messages in flight, so the result is the rate that the system sustains without
 * losing messages.
 *
 * The two systems are measured alternately over several rounds, because the load on the machine varies over time.
 */

import { writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { Redis } from 'ioredis'
import type { Cache } from '../src/client/cache.ts'
import { connectOf } from '../test/harness/dist.ts'
import { median } from '../test/harness/statistics.ts'
import { table } from '../test/harness/table.ts'
import { THIS_BUILD } from './peers/build.ts'
import { cpuUsOf } from './peers/process-usage.ts'
import { startRedis } from './peers/servers/redis.ts'
import { missingRingcache, startRingcache } from './peers/servers/ringcache.ts'

const HELP = `npm run bench -- messages [options]

  --seconds N      length of each measurement (5)
  --rounds N       measurements of each system (3)
  --subscribers N  clients that have subscribed to all channels (10)
  --bytes N        size of a message (100)
  --port-base N    first of the loopback ports used (8400)
  --json FILE      also write the results there
`

const CHANNELS = Array.from({ length: 12 }, (_, i) => `channel:${i}`)
const MESSAGES_IN_FLIGHT = 512
/** How long to wait for outstanding deliveries after the last message is published. */
const DRAIN_MS = 500

interface System {
  readonly name: string
  readonly pids: readonly number[]
  publish(channel: string, message: Buffer): Promise<unknown>
  /** Subscribes all subscribers to all channels. `received` is called whenever any subscriber receives a message. */
  subscribe(received: () => void): Promise<void>
  close(): Promise<void>
}

interface Figures {
  readonly system: string
  readonly perSecond: number
  /** Share of the messages that did not arrive. */
  readonly lost: number
  readonly serverCores: number
}

/** Runs the benchmark and returns the exit code: 0 on success, or 2 for invalid arguments or a missing build. */
export async function run(args: readonly string[]): Promise<number> {
  const text = { type: 'string' } as const
  const { values } = parseArgs({
    args: [...args],
    options: {
      ...{ seconds: text, rounds: text, subscribers: text, bytes: text, 'port-base': text, json: text },
      help: { type: 'boolean' },
    },
  })
  const numbers = [values.seconds ?? 5, values.rounds ?? 3, values.subscribers ?? 10, values.bytes ?? 100]
  const [seconds, rounds, subscribers, bytes] = numbers.map(Number) as [number, number, number, number]
  const firstPort = Number(values['port-base'] ?? 8400)
  const problem = missingRingcache()
  const isWrong = [seconds, rounds, subscribers, bytes, firstPort].some((n) => !Number.isInteger(n) || n < 1)
  if (values.help === true || problem !== undefined || isWrong) {
    console.error(problem ?? HELP)
    return values.help === true ? 0 : 2
  }
  const systems = [await openRingcache(firstPort, subscribers), await openRedis(firstPort + 3, subscribers)]
  const figures: Figures[] = []
  try {
    let received = 0
    for (const system of systems) await system.subscribe(() => received++)
    for (let round = 0; round <= rounds; round++) {
      for (const system of systems) {
        received = 0
        const figure = await measure(system, seconds, Buffer.alloc(bytes, 'x'), subscribers, () => received)
        // The first round warms up.
        if (round > 0) figures.push(figure)
      }
    }
  } finally {
    for (const system of systems) await system.close()
  }
  for (const line of render(figures)) console.log(line)
  if (values.json !== undefined) writeFileSync(values.json, `${JSON.stringify(figures, undefined, 2)}\n`)
  return 0
}

async function measure(
  system: System,
  seconds: number,
  message: Buffer,
  subscribers: number,
  received: () => number,
): Promise<Figures> {
  const cpuBefore = cpuUsOf(system.pids)
  const startMs = performance.now()
  const endMs = startMs + 1000 * seconds
  let sent = 0
  const lane = async (): Promise<void> => {
    while (performance.now() < endMs) {
      await system.publish(CHANNELS[sent++ % CHANNELS.length] as string, message)
      // Pause while the subscribers lag far behind. Otherwise the benchmark would measure message loss instead of
      // throughput.
      while (sent * subscribers - received() > 20 * MESSAGES_IN_FLIGHT * subscribers) await sleep(1)
    }
  }
  await Promise.all(Array.from({ length: MESSAGES_IN_FLIGHT }, lane))
  const elapsedMs = performance.now() - startMs
  const serverCores = (cpuUsOf(system.pids) - cpuBefore) / 1000 / elapsedMs
  await sleep(DRAIN_MS)
  return {
    system: system.name,
    perSecond: (1000 * sent) / elapsedMs,
    lost: 1 - received() / (sent * subscribers),
    serverCores,
  }
}

async function openRingcache(firstPort: number, subscribers: number): Promise<System> {
  const connect = await connectOf(THIS_BUILD)
  const servers = await startRingcache(firstPort, {})
  const open = (): Promise<Cache> => connect({ nodes: servers.addresses, timeout: '10s' })
  const publisher = await open()
  const others = await Promise.all(Array.from({ length: subscribers }, open))
  return {
    name: 'ringcache, three nodes',
    pids: servers.pids,
    publish: (channel, message) => publisher.publish(channel, message),
    subscribe: async (received) => {
      for (const one of others) for (const channel of CHANNELS) await one.subscribe(channel, received)
    },
    close: async () => {
      await Promise.all([publisher, ...others].map((one) => one.close()))
      await servers.stop()
    },
  }
}

async function openRedis(firstPort: number, subscribers: number): Promise<System> {
  const servers = await startRedis('redis-single', firstPort)
  const open = (): Redis => new Redis({ host: '127.0.0.1', port: firstPort, enableAutoPipelining: true })
  const publisher = open()
  const others = Array.from({ length: subscribers }, open)
  return {
    name: 'Redis, ioredis',
    pids: servers.pids,
    publish: (channel, message) => publisher.publish(channel, message),
    subscribe: async (received) => {
      for (const one of others) {
        one.on('messageBuffer', received)
        await one.subscribe(...CHANNELS)
      }
    },
    close: async () => {
      for (const one of [publisher, ...others]) one.disconnect()
      await servers.stop()
    },
  }
}

/** Formats the results as a table, with the median rate and CPU usage of all rounds, and the highest loss. */
function render(figures: readonly Figures[]): string[] {
  const names = [...new Set(figures.map(({ system }) => system))]
  return table([
    ['system', 'messages/s', 'lost', 'cores of the servers'],
    ...names.map((name) => {
      const own = figures.filter(({ system }) => system === name)
      return [
        name,
        Math.round(median(own.map(({ perSecond }) => perSecond))).toLocaleString('en-US'),
        `${(100 * Math.max(...own.map(({ lost }) => lost))).toFixed(2)} %`,
        median(own.map(({ serverCores }) => serverCores)).toFixed(2),
      ]
    }),
  ])
}
