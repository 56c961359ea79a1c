/** The common part of the benchmark commands: usage errors, `--help` and signals. */

import { CommandLine, UsageError } from '../test/harness/command-line.ts'

export interface BenchCommand<Options> {
  readonly usage: string
  /**
   * Converts the command line into the benchmark's options.
   * @throws UsageError if an argument is invalid
   */
  readonly parse: (given: CommandLine) => Options
  readonly run: (options: Options) => Promise<number>
}

/**
 * Parses the arguments and runs a benchmark.
 * @returns the exit code, which is the result of `run`, 0 after `--help`, or 2 for invalid arguments
 */
export async function runCommand<Options extends object>(
  args: readonly string[],
  { usage, parse, run }: BenchCommand<Options>,
): Promise<number> {
  let options: Options | 'help'
  try {
    const given = new CommandLine(args, usage)
    options = given.has('help') ? 'help' : parse(given)
  } catch (error) {
    if (!(error instanceof UsageError)) throw error
    console.error(`${error.message}\n\n${usage}`)
    return 2
  }
  if (options === 'help') {
    console.log(usage)
    return 0
  }
  const interrupted = (): void => process.exit(130) // exiting also ends the child processes
  process.once('SIGINT', interrupted)
  process.once('SIGTERM', interrupted)
  try {
    return await run(options)
  } finally {
    process.off('SIGINT', interrupted)
    process.off('SIGTERM', interrupted)
  }
}
