/**
 * Checks all data in a cluster of real processes. After each fault, the cold (rarely changed) entries must match their
 * expected state, and all replicas must be equal. No node may keep an unfinished ("staged") transfer of a large value.
 * At the end of the run, no log may contain an internal error.
 */

import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { CommandLine } from '../harness/cluster/command-line.ts'
import type { RemoteProcess } from '../harness/remote-process.ts'
import { isInternalError } from '../support/workloads/log-witness.ts'
import type { ClientMethods } from './client/messages.ts'

const STAGED_POLLS = 10

/**
 * Checks that the rarely changed entries are correct, that all replicas are equal, and that no unfinished transfer of a
 * large value is left. Returns a description of each problem.
 */
export async function checkWholeData(
  client: RemoteProcess<ClientMethods>,
  commandLine: CommandLine,
): Promise<string[]> {
  const wrong = await client.call('checkCold', null)
  const problems = wrong.length === 0 ? [] : [`${wrong.length} cold entries are wrong: ${wrong[0]}`]
  const verified = await commandLine.ask('cluster', 'verify')
  if (verified.code !== 0) problems.push(`cluster verify: ${verified.output}`)
  for (let polls = 0; polls < STAGED_POLLS; polls++) {
    const staged = (await commandLine.ask('metrics', 'show')).output.match(/^ringcache_staged_values.*$/gm)
    if (staged?.every((line) => line.endsWith(' 0'))) return problems
    await sleep(500)
  }
  return [...problems, 'large values stay staged']
}

export function internalErrors(folder: string): string[] {
  const logs = readdirSync(folder).filter((file) => file.endsWith('.log'))
  return logs.flatMap((file) => {
    const lines = readFileSync(join(folder, file), 'utf8').split('\n')
    const first = lines.find((line) =>
      isInternalError(/"level":"(\w+)"/.exec(line)?.[1] ?? '', line, undefined),
    )
    return first === undefined ? [] : [`${file} has an internal error: ${first}`]
  })
}
