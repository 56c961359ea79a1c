/**
 * `npm run bench -- relay` measures what a relay costs. Two clients call the same node in alternating time slices, one
 * directly and the other through another node. Both run in this process.
 */

import { randomBytes } from 'node:crypto'
import type { Cache } from '../src/client/cache.ts'
import { CertificateFolder, TestAuthority } from '../test/harness/certificates.ts'
import { connectOf } from '../test/harness/dist.ts'
import { HiddenNodes } from '../test/harness/network/hidden-nodes.ts'
import { serving } from '../test/harness/node-processes.ts'
import { primaryOf } from '../test/harness/primary-of.ts'
import { THIS_BUILD } from '../test/harness/processes.ts'
import { table } from '../test/harness/table.ts'
import { runCommand } from './command.ts'
import { cpuUsOf } from './peers/process-usage.ts'

interface Options {
  readonly seconds: number
  readonly hasTls: boolean
  readonly portBase: number
}

interface Workload {
  readonly call: 'get' | 'set'
  readonly valueBytes: number
  readonly inFlight: number
}

const WORKLOADS: readonly Workload[] = [
  { call: 'set', valueBytes: 1000, inFlight: 1 },
  { call: 'get', valueBytes: 1000, inFlight: 1 },
  { call: 'set', valueBytes: 1000, inFlight: 256 },
  { call: 'get', valueBytes: 1000, inFlight: 256 },
  { call: 'set', valueBytes: 2_000_000, inFlight: 1 },
  { call: 'get', valueBytes: 2_000_000, inFlight: 1 },
]
const HEAD = ['call', 'bytes', 'in flight', 'direct/s', 'relayed/s', 'ratio', 'nodes µs', 'relayed µs']
const TURN_MS = 250
const USAGE = `npm run bench -- relay [options]

  --seconds N    of each workload and client, after a warm-up of the same length (3)
  --tls          encrypt all connections
  --port-base N  first of the 7 loopback ports used (8760)
`

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, {
    usage: USAGE,
    parse: (given) => ({
      seconds: given.number('seconds', 3, 0.25, 600),
      hasTls: given.has('tls'),
      portBase: given.whole('port-base', 8760, 1024, 65_000),
    }),
    run: compare,
  })
}

async function compare({ seconds, hasTls, portBase }: Options): Promise<number> {
  console.log(`Node.js ${process.version}. This takes about ${Math.ceil(4 * WORKLOADS.length * seconds)} s.`)
  const authority = await TestAuthority.create()
  const certificates = new CertificateFolder()
  using _ = { [Symbol.dispose]: () => certificates.remove() }
  certificates.write({ ca: authority.ca, ...(await authority.node()) })
  const tls = hasTls && { tls: { ca: authority.ca, ...(await authority.client('bench', ['admin'])) } }
  const config = { replication: { partitions: 64 }, ...(hasTls && { tls: certificates.sources }) }
  await using nodes = new HiddenNodes(portBase, config)
  const pids = nodes.nodes.map(({ id }) => nodes.start(id).pid ?? 0)
  await serving(nodes.listenAddresses, { ...tls })
  const connect = await connectOf(THIS_BUILD)
  const options = { ...tls, timeout: '30s', compression: false } as const
  await using direct = await connect({ ...options, nodes: nodes.listenAddresses })
  await using relayed = await connect({ ...options, nodes: nodes.listenAddresses.slice(0, 1) })
  const keys = Array.from({ length: 2000 }, (_, i) => `key:${i}`).filter(
    (key) => primaryOf(direct, key) === 'node2',
  )
  const rows: string[][] = []
  for (const workload of WORKLOADS) {
    const measure = () =>
      inTurns([direct, relayed], keys.slice(0, workload.inFlight), workload, seconds, pids)
    await measure()
    const [own, other] = (await measure()) as [Tally, Tally]
    const rates = [own, other].map(({ calls, ms }) => (1000 * calls) / ms) as [number, number]
    const costs = [own, other].map(({ calls, nodesUs }) => (nodesUs / calls).toFixed(1))
    const figures = [workload.valueBytes, workload.inFlight, ...rates].map((n) =>
      Math.round(n).toLocaleString('en-US'),
    )
    rows.push([workload.call, ...figures, (rates[1] / rates[0]).toFixed(2), ...costs])
  }
  console.log(table([HEAD, ...rows]).join('\n'))
  return 0
}

interface Tally {
  calls: number
  ms: number
  nodesUs: number
}

/** Keeps one call in flight for each key. */
async function inTurns(
  clients: readonly Cache[],
  keys: readonly string[],
  { call, valueBytes }: Workload,
  seconds: number,
  pids: readonly number[],
): Promise<Tally[]> {
  const value = randomBytes(valueBytes)
  const tallies = clients.map((cache) => ({ cache, calls: 0, ms: 0, nodesUs: 0 }))
  for (let round = 0; round < (1000 * seconds) / TURN_MS; round++) {
    for (const tally of round % 2 === 0 ? tallies : tallies.toReversed()) {
      const [startMs, beforeUs] = [performance.now(), cpuUsOf(pids)]
      const repeat = async (key: string): Promise<void> => {
        for (; performance.now() < startMs + TURN_MS; tally.calls++)
          if (call === 'set') await tally.cache.set(key, value)
          else if ((await tally.cache.get(key)) === undefined) throw new Error(`${key} is missing`)
      }
      await Promise.all(keys.map(repeat))
      tally.ms += performance.now() - startMs
      tally.nodesUs += cpuUsOf(pids) - beforeUs
    }
  }
  return tallies
}
