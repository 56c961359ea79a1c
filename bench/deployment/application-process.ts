/**
 * The client application of `bench network` and `bench like-for-like`. Each system under test gets a separate process,
 * with its own heap and compiled code.
 */

import { once } from 'node:events'
import { connect } from 'node:net'
import { serveMethods } from '../../test/harness/remote-process.ts'
import { median } from '../../test/harness/statistics.ts'
import { type Client, redisClient, ringcacheClient, shardedClient } from './clients.ts'
import { connectToEmptyServer } from './empty-server.ts'
import { type Caller, type Row, runCalls, Workload } from './workload.ts'

/** Describes the servers of one system under test. Each Redis primary has `copies` − 1 replicas. */
export type Layout =
  | { readonly kind: 'ringcache'; readonly build: string; readonly partitions?: number }
  | { readonly kind: 'redis'; readonly primaries: number; readonly copies: number }
  | { readonly kind: 'empty' }

interface Settings {
  readonly layout: Layout
  readonly addresses: readonly string[]
  readonly clients: number
  readonly ca: string | undefined
}

export interface Methods {
  configure: { params: Settings; result: undefined }
  prepare: { params: Row; result: undefined }
  /** Runs the prepared workload for the given number of milliseconds, and returns the duration of each call. */
  turn: { params: number; result: { times: number[]; elapsedMs: number; cpuUs: number; hitCount: number } }
  entryCount: { params: undefined; result: number }
  /**
   * Returns the median round-trip time in milliseconds of a PING to the Redis server at the given port, over a plain
   * socket.
   */
  ping: { params: number; result: number }
}

const PINGS = 51

/** The connected clients. A client is connected when a workload first needs it. */
const clients: Client[] = []
let settings: Settings
let workload: Workload | undefined
let turn: (ms: number) => Promise<number[]>

async function callersOf(row: Row): Promise<Caller[]> {
  const { layout, addresses, ca } = settings
  const count = row.clients === undefined ? settings.clients : 1
  if (layout.kind === 'empty') return Array.from({ length: count }, emptyCaller)
  const open = async (isPipelined: boolean): Promise<Client> =>
    layout.kind === 'ringcache'
      ? ringcacheClient(addresses, layout.build, ca)
      : shardedClient(
          addresses.map((address) =>
            redisClient(address, { ca, hasReplicas: layout.copies > 1, isPipelined }),
          ),
        )
  while (clients.length < count) clients.push(await open(false))
  const chosen = row.clients === 'pipelined' ? [await open(true)] : clients.slice(0, count)
  workload = await Workload.prepare(row, chosen)
  return workload.callers
}

function emptyCaller(): Caller {
  const servers = settings.addresses.map(connectToEmptyServer)
  return () => (servers[Math.floor(Math.random() * servers.length)] as Caller)()
}

serveMethods<Methods>({
  configure: async (given) => {
    settings = given
  },
  prepare: async (row) => {
    const callers = await callersOf(row)
    turn = (ms) => runCalls(callers, row.pace, ms)
  },
  turn: async (ms) => {
    const [before, startMs] = [process.cpuUsage(), performance.now()]
    const hitsBefore = workload?.mixed.hitCount ?? 0
    const times = await turn(ms)
    const hitCount = (workload?.mixed.hitCount ?? 0) - hitsBefore
    const { user, system } = process.cpuUsage(before)
    return { times, elapsedMs: performance.now() - startMs, cpuUs: user + system, hitCount }
  },
  entryCount: async () => (await clients[0]?.entryCount()) ?? 0,
  ping: async (port) => {
    const socket = connect({ host: '127.0.0.1', port, noDelay: true })
    const times: number[] = []
    while (times.length < PINGS) {
      const startMs = performance.now()
      socket.write('PING\r\n')
      await once(socket, 'data')
      times.push(performance.now() - startMs)
    }
    socket.destroy()
    return median(times)
  },
})
