/** `npm run bench -- update` measures how fast and how fairly processes change one key. */

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { startNodeProcesses } from '../test/harness/node-processes.ts'
import { table } from '../test/harness/table.ts'
import { runCommand } from './command.ts'
import { startRedis } from './peers/servers/redis.ts'
import type { Counts, Job } from './update/application-process.ts'
import { type Addresses, SUBJECTS, type Subject } from './update/subjects.ts'

const LAYOUTS = [
  { processCount: 1, inFlight: 1 },
  { processCount: 1, inFlight: 100 },
  { processCount: 20, inFlight: 1 },
] as const
const HEAD = ['processes', 'in flight', 'subject', 'changes/s', 'failed', 'longest ms']
const USAGE = `npm run bench -- update [options]

  --seconds N    of each subject and layout, after a warm-up of the same length (3)
  --port-base N  first of the 4 loopback ports used (8780)
`

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, {
    usage: USAGE,
    parse: (given) => ({
      seconds: given.number('seconds', 3, 0.25, 600),
      portBase: given.whole('port-base', 8780, 1024, 65_000),
    }),
    run: async ({ seconds, portBase }) => {
      console.log(`Node.js ${process.version}. This takes about ${Math.ceil(24 * seconds + 20)} s.`)
      await using nodes = await startNodeProcesses(portBase, 3, { replication: { partitions: 64 } })
      const redis = await startRedis('redis-single', portBase + 3)
      await using _ = { [Symbol.asyncDispose]: redis.stop }
      const addresses = { ringcache: nodes.addresses, redisPort: portBase + 3 }
      const rows: string[][] = []
      for (const layout of LAYOUTS) rows.push(...(await measure(addresses, layout, seconds)))
      console.log(table([HEAD, ...rows]).join('\n'))
      return 0
    },
  })
}

async function measure(
  addresses: Addresses,
  { processCount, inFlight }: (typeof LAYOUTS)[number],
  seconds: number,
): Promise<string[][]> {
  const program = new URL('./update/application-process.ts', import.meta.url)
  const children = Array.from({ length: processCount }, () => fork(program, [JSON.stringify(addresses)]))
  using _ = {
    [Symbol.dispose](): void {
      for (const child of children) child.kill()
    },
  }
  const answers = (): Promise<Counts[]> =>
    Promise.all(children.map(async (child) => (await once(child, 'message'))[0] as Counts))
  const work = (job: Job): Promise<Counts[]> => {
    for (const child of children) child.send(job)
    return answers()
  }
  await answers()
  const rows: string[][] = []
  for (const subject of Object.keys(SUBJECTS) as Subject[]) {
    await work({ subject, inFlight, seconds })
    const counts = await work({ subject, inFlight, seconds })
    const sum = (field: keyof Counts): number => counts.reduce((total, one) => total + one[field], 0)
    const figures = [
      sum('done') / seconds,
      sum('failed'),
      Math.max(...counts.map(({ longestMs }) => longestMs)),
    ]
    rows.push([
      `${processCount}`,
      `${inFlight}`,
      subject,
      ...figures.map((n) => Math.round(n).toLocaleString('en-US')),
    ])
  }
  return rows
}
