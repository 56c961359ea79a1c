/** Tests that each page of a SCAN stays within its time budget, however slow the pattern is to match. */

import { afterEach, expect, it } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { ScanRequests } from '../../../src/server/scan-requests.ts'
import { Opcode, Operation } from '../../../src/wire/operations.ts'
import { ClusterBench, partitionOfKey, text } from '../../support/clusters/cluster-bench.ts'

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
  const { engine, replicator } = plane
  let nowMs = bench.cluster.time.monotonicMs()
  /** This clock advances by 2 ms each time it is read, so a page runs out of time after three buckets. */
  const clock = { monotonicMs: () => (nowMs += 2), wallMs: () => 0 }
  const scans = new ScanRequests({ engine, replicator, clock, nodeId: 'n' })

  const op = Object.assign(new Operation(), { opcode: Opcode.scan, partition, bytesMax: 100_000 })
  const access = { keys: () => undefined }
  const found: string[] = []
  const pages: number[] = []
  while (op.bucket < 64) {
    const w = new ByteWriter(64)
    const context = { op, body: new Uint8Array(0), requestId: 1, results: w, timeoutMs: 1000, access }
    scans.execute(context as never)
    const r = new ByteReader(w.bytes, 5, w.length)
    const next = r.varint()
    pages.push(next - op.bucket)
    op.bucket = next
    for (let count = r.varint(); count > 0; count--) found.push(r.text())
  }
  expect(found.sort()).toEqual(keys.sort())
  expect(pages).toEqual([...new Array<number>(21).fill(3), 1])
})
