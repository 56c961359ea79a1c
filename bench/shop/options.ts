/** The command line of `npm run bench -- shop`. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { numberOf, UsageError, wholeNumberOf } from '../command.ts'

export interface ShopBenchOptions {
  /** How long ringcache is measured. */
  readonly durationMs: number
  /** `memory.limit` of each node, and `maxmemory` of Redis. */
  readonly memoryBytes: number
  /** The trace of page views. Undefined: Zipf. */
  readonly traceFile: string | undefined
  readonly hasPeer: boolean
  readonly firstPort: number
  readonly json: string | undefined
}

const TRACE = 'web12.keys.gz'

export const USAGE: string = `npm run bench -- shop [options]

  --minutes N     for which ringcache is measured, with a kill, a restart and a join (20)
  --memory N      memory.limit of each node and maxmemory of Redis, in MiB (1024)
  --traces DIR    folder with ${TRACE}, for the popularity of products (without it: Zipf)
  --no-peer       leave out BentoCache with Redis
  --port-base N   first of the 8 loopback ports used (7500)
  --json FILE     also write the results there

Exits with 1 when a customer of the shop on ringcache would have noticed a fault.
`

const OPTIONS = {
  minutes: { type: 'string', default: '20' },
  memory: { type: 'string', default: '1024' },
  traces: { type: 'string' },
  'no-peer': { type: 'boolean' },
  'port-base': { type: 'string', default: '7500' },
  json: { type: 'string' },
  help: { type: 'boolean' },
} as const

/** @throws UsageError */
export function parseOptions(args: readonly string[]): ShopBenchOptions | 'help' {
  let values: ReturnType<typeof parseArgs<{ options: typeof OPTIONS }>>['values']
  try {
    values = parseArgs({ args: [...args], options: OPTIONS }).values
  } catch (error) {
    throw new UsageError((error as Error).message)
  }
  if (values.help === true) return 'help'
  const traceFile = values.traces === undefined ? undefined : join(values.traces, TRACE)
  if (traceFile !== undefined && !existsSync(traceFile))
    throw new UsageError(`--traces ${values.traces}: give a folder that has ${TRACE}`)
  return {
    durationMs: 60_000 * numberOf(values.minutes, '--minutes', 0.5, 240),
    memoryBytes: 2 ** 20 * wholeNumberOf(values.memory, '--memory', 256, 16_384),
    traceFile,
    hasPeer: values['no-peer'] !== true,
    firstPort: wholeNumberOf(values['port-base'], '--port-base', 1024, 65_000),
    json: values.json,
  }
}
