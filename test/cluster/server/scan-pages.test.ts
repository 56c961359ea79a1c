/** Tests that each page of a SCAN stays within its time budget, however slow the pattern is to match. */

import { afterEach, expect, it } from 'vitest'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import type { Outcome } from '../../../src/replication/state/clients/outcome.ts'
import { ScanRequests } from '../../../src/server/scan-requests.ts'
import { Opcode, Operation } from '../../../src/wire/operations.ts'
import { ClusterBench, partitionOfKey, text } from '../../support/clusters/cluster-bench.ts'
import { SimulatedCpu } from '../../support/clusters/simulated-cpu.ts'

let bench: ClusterBench
afterEach(() => bench.cluster.close())

it('a SCAN page ends after the current hash bucket when time runs out, and the next page continues from there', async () => {
  bench = await ClusterBench.start()
  const keys = Array.from({ length: 300 }, (_, i) => `{tag}${i}`)
  const partition = partitionOfKey('{tag}')
  const primary = await bench.client(bench.primaryOf(partition))
  for (const key of keys) await bench.run(primary.set(key, text('v')))
  primary.close()

  const plane = bench.node(bench.primaryOf(partition)).core?.dataPlane
  if (plane === undefined) throw new Error('the node has no data')
  const { engine, replicator, features } = plane
  const clock = bench.node(bench.primaryOf(partition)).host
  new SimulatedCpu(clock, bench.cluster.time).charge(engine, 'copyKey', 0.5)
  const scans = new ScanRequests({ engine, replicator, features, clock, nodeId: 'n' })

  const op = Object.assign(new Operation(), { opcode: Opcode.scan, partition, bytesMax: 100_000 })
  const access = { keys: () => undefined }
  const found: string[] = []
  const pages: number[] = []
  while (op.bucket < 64) {
    const answer = new Promise<Uint8Array | undefined>((resolve, reject) => {
      const sink = { waits: () => {}, completed: ({ payload }: Outcome) => resolve(payload), failed: reject }
      scans.execute({ op, body: new Uint8Array(0), requestId: 1, sink, timeoutMs: 1000, access } as never)
    })
    const payload = (await bench.run(answer)) ?? expect.unreachable()
    const r = new ByteReader(payload, 0, payload.length)
    const next = r.varint()
    pages.push(next - op.bucket)
    op.bucket = next
    for (let count = r.varint(); count > 0; count--) found.push(r.text())
  }
  expect(found.sort()).toEqual(keys.sort())
  expect(pages.length).toBeGreaterThanOrEqual(8)
  expect(pages.length).toBeLessThanOrEqual(16)
})
