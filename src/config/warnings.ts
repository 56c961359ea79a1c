/** Finds settings that are valid but probably unintended. A node logs these warnings when it starts. */

import { isLoopback, isWildcard } from '../kernel/address.ts'
import { misleadingCharacter } from './characters.ts'
import { LIMIT_BYTES_MIN, memoryLimitOf, mib } from './default-memory.ts'
import { exposure } from './exposure.ts'
import type { OptionPath, Problem } from './problems.ts'
import type { ClusterFile } from './schema.ts'

/**
 * The fraction of a machine's memory that is suggested as `memory.limit`. The rest is left for the operating system and
 * for memory that the limit does not count.
 */
const SUGGESTED_SHARE = 0.75

/**
 * Matches a path that begins with a shell variable such as `$HOME` or `%HOME%`. The configuration substitutes only
 * `${NAME}`.
 */
const SHELL_VARIABLE = /^(?:\$([A-Za-z_]\w*)|%([A-Za-z_]\w*)%)(?=[/\\]|$)/
/** Matches a quote or a space character at either end of a path, where it would become part of the name. */
const PATH_ENDS = /^["'“„«‘\s\u200b\u2060]|["'”“»’\s\u200b\u2060]$/
// biome-ignore lint/suspicious/noControlCharactersInRegex: the pattern is meant to find control characters
const CONTROL = /[\x01-\x1f\x7f]/

/** @param memoryBytes the total memory of the machine or container */
export function warningsOf(file: ClusterFile, memoryBytes: number): Problem[] {
  const { nodes, regions, backup } = file
  const warnings = pathWarnings(['backup', 'storage', 'path'], backup?.storage?.path)
  const exposed = exposure(file)
  if (
    exposed !== undefined &&
    nodes.some(({ address, listen, http }) =>
      [address, listen, http].some((one) => one && !isLoopback(one.host)),
    )
  )
    warnings.push({
      path: ['insecure'],
      message: ` is true, and nodes listen on non-loopback addresses, where ${exposed.what}. ${exposed.advice}`,
    })
  for (const [i, { address, dataDir }] of nodes.entries()) {
    warnings.push(...pathWarnings(['nodes', i, 'dataDir'], dataDir))
    if (isWildcard(address.host))
      warnings.push({
        path: ['nodes', i, 'address'],
        found: address.text,
        message: `: the node advertises this address, but clients on other machines cannot connect to it. Use the host name or IP address of the machine, such as 10.0.0.5:${address.port}, and add \`listen: ${address.text}\``,
      })
  }
  for (const [i, rule] of (file.access ?? []).entries())
    for (const name of rule.regions ?? [])
      if (name !== 'default' && !Object.hasOwn(regions, name))
        warnings.push({
          path: ['access', i, 'regions'],
          message: ` names ${JSON.stringify(name)}, which is not in \`regions\`: the rule allows nothing there unless the region is created by a command`,
        })
  const limitBytes = memoryLimitOf(file)
  if (limitBytes > memoryBytes)
    warnings.push({
      path: ['memory', 'limit'],
      message: ` is ${mib(limitBytes)}, but this machine or container has ${mib(memoryBytes)}: the system may kill the process before the limit is reached. Write ${mib(Math.max(memoryBytes * SUGGESTED_SHARE, LIMIT_BYTES_MIN))} or less`,
    })
  return warnings
}

function pathWarnings(path: OptionPath, found: string | undefined): Problem[] {
  const message = found === undefined ? undefined : pathWarningText(found)
  return message === undefined ? [] : [{ path, found, message }]
}

/**
 * Returns a message that says why a path is probably a mistake and what to write instead, or undefined if the path
 * looks fine.
 */
function pathWarningText(path: string): string | undefined {
  const [, posix, windows] = SHELL_VARIABLE.exec(path) ?? []
  const variable = posix ?? windows
  if (variable !== undefined)
    return `, which is taken literally as a folder name. To use the environment variable, write \${${variable}}`
  if (CONTROL.test(path))
    return ', which has a control character. Put a path with \\ in single quotes, where \\ is not an escape character'
  const [end] = PATH_ENDS.exec(path) ?? []
  if (end === undefined) return undefined
  const what = misleadingCharacter(end)?.what ?? 'a quote or space: delete it'
  return `, a name that begins or ends with ${what}`
}
