/**
 * `npm run bench -- instructions` counts the machine instructions of a `get` and a `set`, on a real node and in a real
 * client. A count shows gains that are far smaller than the noise of a measured time. It leaves out the kernel's work,
 * and it does not show cache misses, so confirm its gains with `like-for-like`.
 *
 * The node is alone and holds one copy. The client makes one call at a time, on 1,000 keys with values of 1 kB. The
 * result is the lowest of several short rounds, which is one without a garbage collection or newly compiled code.
 */

import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { runCommand } from './command.ts'
import { CountedProcess } from './instructions/counted-process.ts'
import { THIS_BUILD } from './peers/build.ts'
import { requireFreePorts } from './peers/servers/process.ts'
import { missingRingcache } from './peers/servers/ringcache.ts'

interface Options {
  readonly build: string
  readonly functionCount: number
  readonly keepIn: string | undefined
  readonly port: number
}

/** The instructions of each function. */
type Counts = ReadonlyMap<string, number>

const CALLS = ['get', 'set'] as const
const WARMUP_ROUNDS = 10
const WARMUP_CALLS_PER_ROUND = 3000
const ROUNDS = 10
const COUNTED_CALLS = 1000
const CLIENT = fileURLToPath(new URL('./instructions/client-process.mjs', import.meta.url))
const USAGE = `npm run bench -- instructions [options]

  --build DIR     count another checkout, built, instead of this one
  --functions N   list the N functions with the most instructions (10)
  --keep DIR      keep callgrind's files in a new folder there
  --port-base N   the node's loopback port (8900)`

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, {
    usage: USAGE,
    parse: (given) => ({
      build: given.path('build') ?? THIS_BUILD,
      functionCount: given.whole('functions', 10, 0, 10_000),
      keepIn: given.path('keep'),
      port: given.whole('port-base', 8900, 1024, 65_000),
    }),
    run: count,
  })
}

async function count({ build, functionCount, keepIn, port }: Options): Promise<number> {
  const problem = missingRingcache(build) ?? missingValgrind()
  if (problem !== undefined) {
    console.error(problem)
    return 2
  }
  await requireFreePorts([port])
  const folder = mkdtempSync(join(keepIn ?? tmpdir(), 'ringcache-bench-'))
  if (keepIn === undefined) process.on('exit', () => rmSync(folder, { recursive: true, force: true }))
  const address = `127.0.0.1:${port}`
  const config = { nodes: [{ id: 'a', address }], replication: { partitions: 64, factor: 1 } }
  writeFileSync(join(folder, 'cluster.yaml'), JSON.stringify(config))

  console.error('starting a node and a client under callgrind')
  await using node = new CountedProcess([join(build, 'dist/cli/main.js'), 'start', '--node', 'a'], folder)
  await using client = new CountedProcess([CLIENT, build, address], folder)
  const onBoth = <T>(act: (side: CountedProcess) => T) => Promise.all([act(node), act(client)])
  const exited = Promise.race([once(node.child, 'exit'), once(client.child, 'exit')])
  const answer = async (): Promise<void> => {
    const [first] = await Promise.race([once(client.child, 'message'), exited])
    if (typeof first !== 'string') throw new Error('the node or the client has ended')
  }
  const repeat = (call: string, count: number): Promise<void> => {
    client.child.send({ call, count })
    return answer()
  }

  await answer()
  await onBoth((side) => side.slowClock())
  for (let round = 1; round <= WARMUP_ROUNDS; round++) {
    if (round % 2 === 1) console.error(`warming up, round ${round} of ${WARMUP_ROUNDS}`)
    if (round === WARMUP_ROUNDS) await onBoth((side) => side.instrument())
    for (const call of CALLS) await repeat(call, WARMUP_CALLS_PER_ROUND)
  }
  console.log(`Node.js ${process.version}, instructions for each call`)
  for (const call of CALLS) {
    const rounds: Counts[][] = []
    await onBoth((side) => side.takeCounts())
    while (rounds.length < ROUNDS) {
      await repeat(call, COUNTED_CALLS)
      rounds.push(await onBoth((side) => side.takeCounts()))
    }
    for (const [at, side] of ['node', 'client'].entries())
      print(`${call}, ${side}`, lowestOf(rounds.map((round) => round[at] as Counts)), functionCount)
  }
  return 0
}

function missingValgrind(): string | undefined {
  const isInstalled = spawnSync('valgrind', ['--version']).status === 0
  return isInstalled ? undefined : 'this benchmark needs valgrind: install it, for example with apt-get'
}

function totalOf(counts: Counts): number {
  return [...counts.values()].reduce((sum, count) => sum + count, 0)
}

function lowestOf(rounds: readonly Counts[]): Counts {
  return rounds.toSorted((a, b) => totalOf(a) - totalOf(b))[0] as Counts
}

function print(title: string, counts: Counts, functionCount: number): void {
  const perCall = (count: number): string =>
    Math.round(count / COUNTED_CALLS)
      .toLocaleString('en-US')
      .padStart(8)
  const sorted = [...counts].sort(([, a], [, b]) => b - a)
  console.log(`${perCall(totalOf(counts))}  ${title}`)
  for (const [name, count] of sorted.slice(0, functionCount)) console.log(`    ${perCall(count)}  ${name}`)
}
