/**
 * Runs the built `ringcache` command in the test's own process, which avoids the startup time of Node.js. Commands run
 * one at a time. Use test/harness/launch.ts for a command that needs its own process because it streams output,
 * receives a signal, reads a pipe or starts nodes.
 */

import { Readable } from 'node:stream'
import { format } from 'node:util'
import { vi } from 'vitest'
import { fromDist } from '../../harness/dist.ts'
import { type Printed, THIS_BUILD } from '../../harness/launch.ts'
import { outputOf, withConnectionOptions } from '../../harness/run-command.ts'

const { createProgram, run } = await fromDist<typeof import('../../../src/cli/program.ts')>(
  THIS_BUILD,
  'lib/program.js',
)
// Load the commands before any test runs. Loading blocks the event loop, for seconds on a busy machine, which would
// stall a test's clients and nodes.
await createProgram()

/** The error that the mocked `process.exit` throws instead of ending the process. */
class Exited extends Error {}

let previous: Promise<unknown> = Promise.resolve()

/**
 * @param env additional environment variables
 * @param input the content of stdin, which is never a terminal
 */
export function runCommand(
  words: readonly string[],
  env: NodeJS.ProcessEnv = {},
  input: string | Buffer = '',
): Promise<Printed> {
  const printed = previous.then(() => capture(words, env, input))
  previous = printed.catch(() => {})
  return printed
}

/** Runs a command like `runCommand`, but makes stdin and stderr appear to be a terminal. */
export function runInTerminal(words: readonly string[], typed: string): Promise<Printed> {
  const printed = previous.then(async () => {
    const { isTTY } = process.stderr
    process.stderr.isTTY = true
    try {
      return await capture(words, {}, typed, true)
    } finally {
      process.stderr.isTTY = isTTY
    }
  })
  previous = printed.catch(() => {})
  return printed
}

/** @param addresses nodes to ask, in this order */
export function ask(addresses: readonly string[], ...words: readonly string[]): Promise<Printed> {
  return runCommand(withConnectionOptions(addresses, words))
}

/** @throws if the command does not exit with code 0 */
export async function resultOf<T>(addresses: readonly string[], ...words: readonly string[]): Promise<T> {
  return JSON.parse(outputOf(await ask(addresses, ...words, '-o', 'json'))) as T
}

async function capture(
  words: readonly string[],
  env: NodeJS.ProcessEnv,
  input: string | Buffer,
  isTTY = false,
): Promise<Printed> {
  const printed = { stdout: '', stderr: '' }
  const stdin = Object.assign(Readable.from([Buffer.from(input)]), { isTTY }) as typeof process.stdin
  const spies = [
    vi.spyOn(process, 'stdin', 'get').mockReturnValue(stdin),
    vi.spyOn(process, 'exit').mockImplementation((code = process.exitCode) => {
      process.exitCode = code ?? 0
      throw new Exited()
    }),
    ...(['stdout', 'stderr'] as const).flatMap((name) => [
      vi.spyOn(process[name], 'write').mockImplementation((text: unknown, written?: unknown) => {
        printed[name] += String(text)
        if (typeof written === 'function') written()
        return true
      }),
      vi.spyOn(console, name === 'stdout' ? 'log' : 'error').mockImplementation((...parts) => {
        printed[name] += `${format(...parts)}\n`
      }),
    ]),
  ]
  const variables = Object.keys(env).map((name) => [name, process.env[name]] as const)
  const interrupts = process.listeners('SIGINT')
  setVariables(Object.entries(env))
  try {
    await run(words).catch((error) => {
      if (!(error instanceof Exited)) throw error
    })
    return { code: Number(process.exitCode ?? 0), ...printed }
  } finally {
    process.exitCode = 0
    setVariables(variables)
    for (const spy of spies) spy.mockRestore()
    for (const added of process.listeners('SIGINT'))
      if (!interrupts.includes(added)) process.off('SIGINT', added)
  }
}

function setVariables(variables: readonly (readonly [string, string | undefined])[]): void {
  for (const [name, value] of variables)
    if (value === undefined) delete process.env[name]
    else process.env[name] = value
}
