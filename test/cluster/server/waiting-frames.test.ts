/** Tests that a node stops taking the frames of a client whose stream waits for its next slice. */

import { expect, it, onTestFinished, vi } from 'vitest'
import { RequestQueue } from '../../../src/server/request-queue.ts'
import { Opcode, writeOperationStart } from '../../../src/wire/operations.ts'
import { ClusterBench, partitionOfKey } from '../../support/clusters/cluster-bench.ts'
import { SimulatedCpu } from '../../support/clusters/simulated-cpu.ts'
import { target } from '../../support/protocol/raw-client.ts'

it('only one frame waits in the node if a slice ends with the last operation of a frame', async () => {
  const bench = await ClusterBench.start({
    network: { slowShare: 0, latencyMinMs: 0.05, latencyMaxMs: 0.05 },
  })
  onTestFinished(() => bench.cluster.close())
  const primary = bench.primaryOf(partitionOfKey('key'))
  const client = await bench.client(primary)
  const { host, core } = bench.node(primary)
  const engine = core?.dataPlane?.engine ?? expect.unreachable()
  new SimulatedCpu(host, bench.cluster.time).charge(engine, 'find', 1)
  const queued = vi.spyOn(RequestQueue.prototype, 'push')
  onTestFinished(() => queued.mockRestore())
  let hasWaited = false
  bench.cluster.time.afterEvent = () => {
    hasWaited ||= core?.pendingOfClients.some((stream) => stream.hasQueuedFrames) === true
  }

  // The node checks the slice at every 16th operation, which is the last one of each frame here.
  const send = () =>
    client.request((w) => {
      for (let i = 0; i < 16; i++) {
        writeOperationStart(w, Opcode.get, 0, 0)
        target(w, 'key', 0)
      }
    })
  const results = await bench.run(Promise.all(Array.from({ length: 50 }, send)))
  expect(results.filter(({ error }) => error !== undefined)).toEqual([])
  expect(hasWaited).toBe(true)
  // The first frame that waits is the current one. Only the frames behind it would be pushed.
  expect(queued.mock.calls.length).toBe(0)
})
