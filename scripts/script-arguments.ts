/** Parses the command line of a development script. */

import { type ParseArgsConfig, parseArgs } from 'node:util'

/** Works like `parseArgs`, but prints the usage text and exits on `--help` or an invalid option. */
export function scriptArguments<T extends ParseArgsConfig>(
  usage: string,
  config: T,
): ReturnType<typeof parseArgs<T>> {
  if (process.argv.includes('--help') || process.argv.includes('-h')) {
    console.log(usage)
    process.exit(0)
  }
  try {
    return parseArgs(config)
  } catch (error) {
    console.error(`${error instanceof Error ? error.message : error}\n\n${usage}`)
    process.exit(2)
  }
}
