/** `npm run chaos` runs real node and client processes, and injects faults into them. See docs/internals/chaos.md. */

import { join, resolve } from 'node:path'
import { CommandLine, UsageError } from '../harness/command-line.ts'
import { KILLS_USAGE, parseKillOptions } from './kills/kill-options.ts'
import { runKills } from './kills/kill-run.ts'
import { parseOptions, USAGE } from './options.ts'
import { renderReport } from './report/report.ts'
import { runChaos } from './runner.ts'
import { say } from './say.ts'

async function main(args: readonly string[]): Promise<number> {
  const isKills = args.some((arg) => arg === '--kills' || arg.startsWith('--kills='))
  const usage = isKills ? KILLS_USAGE : USAGE
  try {
    const given = new CommandLine(args, usage)
    if (given.has('help')) {
      say(usage)
      return 0
    }
    const passed = isKills ? await kills(given) : await chaos(given)
    if (!passed) say(`again: npm run chaos -- ${args.join(' ')}`)
    return passed ? 0 : 1
  } catch (error) {
    if (!(error instanceof UsageError)) throw error
    say(`${error.message}\n\n${usage}`)
    return 2
  }
}

async function chaos(given: CommandLine): Promise<boolean> {
  const options = parseOptions(given)
  const report = await runChaos(options, options.outFolder ?? defaultFolder())
  say(renderReport(report))
  return report.passed
}

async function kills(given: CommandLine): Promise<boolean> {
  const options = parseKillOptions(given, defaultFolder())
  const report = await runKills(options)
  say(JSON.stringify(report, undefined, 2))
  return report.passed
}

function defaultFolder(): string {
  const time = new Date().toISOString().replaceAll(/[:.]/g, '-')
  return join(resolve(import.meta.dirname, '../..'), '.ringcache', 'chaos', time)
}

// Turn signals into `process.exit`, so that the exit handlers kill the node and client processes.
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(1))
// Exit explicitly once `main` has written all output. Sockets that a network cut has left open could otherwise keep the
// process alive.
process.exit(await main(process.argv.slice(2)))
