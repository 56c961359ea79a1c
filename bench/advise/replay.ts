/**
 * Replays a request trace directly on the storage engines and hit-ratio samplers of one or more nodes, without a
 * network. After each miss, the key is stored.
 */

import { DEFAULT_REGION } from '../../src/control/node-options.ts'
import { Engine, EntryDraft, NO_ENTRY } from '../../src/engine/engine.ts'
import { HitCurves } from '../../src/features/inspection/hit-curves.ts'
import type { RegionId } from '../../src/kernel/ids.ts'
import { MemoryAccount } from '../../src/kernel/memory/memory-account.ts'
import { regionAdvice } from '../../src/observability/cluster/region-advice.ts'
import type { RegionAdvice } from '../../src/wire/services/admin-curves.ts'

export interface Trace {
  readonly name: string
  readonly keys: Uint32Array
  /** The value size for each request. The default is 8 bytes. */
  readonly valueBytes?: Uint16Array
}

export interface Replay {
  readonly nodes: number
  readonly sizeBytes: number
  readonly maxEntries: number
  /** The total reads per second on all nodes. The value 0 disables sampling. */
  readonly perSecond: number
  /** The seed of the key hash, which determines the sampled keys. */
  readonly seed: number
}

export interface Replayed {
  readonly hitRatio: number
  readonly advice: RegionAdvice | undefined
  /** The memory that the sampled keys occupy, on the node with the largest sample. */
  readonly sampleBytes: number
  /** The average CPU time per request, excluding the first quarter of the trace as a warm-up. */
  readonly cpuNs: number
}

const REGION = 1 as RegionId // any id will do
const PRIMARY = { role: 'primary' } as const
const MEMORY_BYTES = 2 ** 31
const TICK_REQUESTS = 4096

export function replay({ keys, valueBytes }: Trace, options: Replay): Replayed {
  const { sizeBytes, maxEntries, perSecond, seed } = options
  const region = { ...DEFAULT_REGION, regionId: REGION, group: 'default', sizeBytes, maxEntries }
  let at = 0
  // This clock returns simulated time, but still calls `performance.now()`, so that reading it costs as much as reading
  // a real clock.
  const clock = { monotonicMs: () => 0 * performance.now() + (1000 * at) / perSecond }
  const nodes = Array.from({ length: options.nodes }, () => {
    const engine = new Engine({ hashKey: { low: seed, high: 2 }, memory: new MemoryAccount(MEMORY_BYTES) })
    engine.addRegion(REGION, { policy: 'lru' })
    engine.setBudget(REGION, Math.floor(sizeBytes / options.nodes), Math.round(maxEntries / options.nodes))
    engine.addPartition(0)
    engine.setPrimary(0, true)
    const curves =
      perSecond > 0 ? new HitCurves(engine, clock, { get: () => region }, MEMORY_BYTES) : undefined
    return { engine, curves }
  })
  const key = Buffer.alloc(4)
  const draft = new EntryDraft()
  draft.regionId = REGION
  draft.key = key
  draft.keyEnd = key.length
  draft.value = new Uint8Array(0x1_0000)
  let hits = 0
  const warm = keys.length >>> 2
  let before = process.cpuUsage()
  for (; at < keys.length; at++) {
    if (at === warm) before = process.cpuUsage()
    const id = keys[at] ?? 0
    const node = nodes[(Math.imul(id, 0x9e37_79b1) >>> 8) % nodes.length]
    if (node === undefined) break
    const { engine, curves } = node
    if (at % TICK_REQUESTS === 0) curves?.tick()
    key.writeUInt32LE(id)
    const hash = engine.hashKey(REGION, key, 0, key.length)
    const entry = engine.find(0, REGION, hash, key, 0, key.length)
    curves?.read(PRIMARY, REGION, hash, entry)
    if (entry !== NO_ENTRY) {
      hits++
      engine.touch(entry)
      continue
    }
    draft.hash = hash
    draft.valueEnd = valueBytes?.[at] ?? 8
    const stored = engine.put(draft)
    curves?.recordWrite(REGION, hash, stored)
    while (engine.overBudget(REGION)) {
      const victim = engine.victim(REGION)
      curves?.recordEviction(REGION, engine.hash(victim))
      engine.remove(victim)
    }
  }
  const { user, system } = process.cpuUsage(before)
  const replies = nodes.map(({ curves }) => ({ nodeId: '', curves: [curves?.curve(REGION) ?? []].flat() }))
  return {
    hitRatio: hits / keys.length,
    advice: regionAdvice([region], replies)[0],
    sampleBytes: Math.max(...nodes.map(({ curves }) => curves?.bytes ?? 0)),
    cpuNs: (1000 * (user + system)) / (keys.length - warm),
  }
}
