/** The common part of the benchmark commands: usage errors, `--help` and signals. */

/** Invalid arguments. The message names them and what is allowed. */
import { type ParseArgsConfig, parseArgs } from 'node:util'

export class UsageError extends Error {}

export interface BenchCommand<Options> {
  readonly usage: string
  /** @throws UsageError */
  readonly parse: (args: readonly string[]) => Options | 'help'
  readonly run: (options: Options) => Promise<number>
}

/** @returns the exit code: that of `run`, 0 after `--help`, 2 for invalid arguments. */
export async function runCommand<Options extends object>(
  args: readonly string[],
  { usage, parse, run }: BenchCommand<Options>,
): Promise<number> {
  let options: Options | 'help'
  try {
    options = parse(args)
  } catch (error) {
    if (!(error instanceof UsageError)) throw error
    console.error(`${error.message}\n\n${usage}`)
    return 2
  }
  if (options === 'help') {
    console.log(usage)
    return 0
  }
  const interrupted = (): void => process.exit(130) // servers and drivers end with this process
  process.once('SIGINT', interrupted)
  process.once('SIGTERM', interrupted)
  try {
    return await run(options)
  } finally {
    process.off('SIGINT', interrupted)
    process.off('SIGTERM', interrupted)
  }
}

/** @throws UsageError */
export function numberOf(text: string, option: string, min: number, max: number): number {
  const value = Number(text)
  if (text.trim() === '' || !(value >= min && value <= max))
    throw new UsageError(`${option} ${text}: give a number from ${min} to ${max}`)
  return value
}

/** @throws UsageError */
export function wholeNumberOf(text: string, option: string, min: number, max: number): number {
  const value = numberOf(text, option, min, max)
  if (!Number.isInteger(value)) throw new UsageError(`${option} ${text}: give a whole number`)
  return value
}

/** The values of the options on a command line. @throws UsageError */
export function givenOptions<const Options extends NonNullable<ParseArgsConfig['options']>>(
  args: readonly string[],
  options: Options,
): ReturnType<typeof parseArgs<{ options: Options }>>['values'] {
  try {
    return parseArgs({ args: [...args], options }).values
  } catch (error) {
    throw new UsageError((error as Error).message)
  }
}
