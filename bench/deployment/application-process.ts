/** The application of `bench network` and `bench fleet`: a process for each subject, with its own heap and compiled code. */

import { once } from 'node:events'
import { connect } from 'node:net'
import { serveMethods } from '../../scripts/harness/remote-process.ts'
import { median } from '../../scripts/harness/statistics.ts'
import { type Client, redisClient, ringcacheClient } from './clients.ts'
import { type Row, Workload } from './workload.ts'

export interface Methods {
  /** Without a build, the clients are ioredis. */
  connect: {
    params: {
      build: string | undefined
      addresses: readonly string[]
      clients: number
      ca: string | undefined
    }
    result: undefined
  }
  prepare: { params: Row; result: undefined }
  /** Runs the prepared row for so many milliseconds, and returns the time of each call. */
  turn: { params: number; result: number[] }
  /** The median milliseconds of a PING to the Redis at this port, on a bare socket. */
  ping: { params: number; result: number }
}

const PINGS = 51

const clients: Client[] = []
let workload: Workload

serveMethods<Methods>({
  connect: async ({ build, addresses, clients: count, ca }) => {
    while (clients.length < count)
      clients.push(
        build === undefined
          ? redisClient(addresses[0] as string, ca)
          : await ringcacheClient(addresses, build, ca),
      )
  },
  prepare: async (row) => {
    workload = await Workload.prepare(row, clients)
  },
  turn: (ms) => workload.run(ms),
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
