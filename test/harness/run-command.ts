/** Runs `ringcache` commands against a cluster, each in its own process. */

import { launchCommand, type Printed, type Running } from './launch.ts'

/**
 * Appends the node addresses and a timeout to the command-line arguments `words`. The timeout is long enough for a slow
 * and busy machine.
 * @param addresses the nodes to contact, in this order
 */
export function withConnectionOptions(addresses: readonly string[], words: readonly string[]): string[] {
  return [...words, '-a', addresses.join(), '--timeout', '30s']
}

export function startCommand(addresses: readonly string[], ...words: readonly string[]): Running {
  return launchCommand(withConnectionOptions(addresses, words))
}

/**
 * Runs a command and returns its parsed JSON output.
 * @throws Error if the exit code is not 0
 */
export async function resultOf<T>(addresses: readonly string[], ...words: readonly string[]): Promise<T> {
  return JSON.parse(outputOf(await startCommand(addresses, ...words, '-o', 'json').ended)) as T
}

/**
 * Returns the standard output of a finished command.
 * @throws Error if the exit code is not 0
 */
export function outputOf({ code, stdout, stderr }: Printed): string {
  if (code !== 0) throw new Error(`ringcache ended with ${code}: ${stderr}${stdout}`)
  return stdout
}
