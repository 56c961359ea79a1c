/**
 * The child process in which `TwoSites` runs a synchronizer from the built package. A synchronizer carries changes from
 * one site to the other.
 */

import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import type * as Client from '../../../src/index.ts'
import type * as Kafka from '../../../src/integrations/kafka.ts'
import type * as Sites from '../../../src/sites/index.ts'
import { fromDist } from '../dist.ts'
import { THIS_BUILD } from '../processes.ts'
import { serveMethods } from '../remote-process.ts'

export interface SynchronizerMethods {
  start: {
    params: {
      readonly home: Client.ConnectOptions
      readonly bus:
        | { readonly direct: Record<string, Client.ConnectOptions> }
        | { readonly kafka: Kafka.KafkaOptions }
      readonly queueBytes: number | undefined
    }
    result: undefined
  }
  status: { params: undefined; result: Sites.SynchronizerStatus & { readonly lastError: string | undefined } }
  /** Sends the entry with the given key to the other site again, and resolves when the entry has been delivered. */
  sendAgain: { params: string; result: Sites.SyncProgress }
  /** Reports the memory usage. `keptBytes` is the size of the heap and the buffers after a garbage collection. */
  memory: { params: undefined; result: { readonly residentBytes: number; readonly keptBytes: number } }
}

setFlagsFromString('--expose-gc')
const collectGarbage: () => void = runInNewContext('gc')
let running: Sites.Synchronizer | undefined
let lastError: string | undefined

function started(): Sites.Synchronizer {
  if (running === undefined) throw new Error('the synchronizer was not started')
  return running
}

serveMethods<SynchronizerMethods>({
  async start({ home, bus, queueBytes }) {
    const { connect } = await fromDist<typeof Client>(THIS_BUILD, 'lib/index.js')
    const { direct, synchronizer } = await fromDist<typeof Sites>(THIS_BUILD, 'lib/sites.js')
    const { kafka } = await fromDist<typeof Kafka>(THIS_BUILD, 'lib/kafka.js')
    running = await synchronizer(await connect(home), {
      bus: 'kafka' in bus ? kafka(bus.kafka) : direct(bus.direct),
      ...(queueBytes === undefined ? {} : { queueBytes }),
      onError(error) {
        lastError = String(error)
      },
    })
  },
  async status() {
    return { ...(await started().status()), lastError }
  },
  sendAgain: (key) => started().syncAcrossRegions(key),
  async memory() {
    const residentBytes = process.memoryUsage.rss()
    // Collect twice, because the first collection only starts to free buffers.
    collectGarbage()
    collectGarbage()
    const { heapUsed, arrayBuffers } = process.memoryUsage()
    return { residentBytes, keptBytes: heapUsed + arrayBuffers }
  },
})
