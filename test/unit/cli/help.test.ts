/** Tests that the help of every command fits 80 columns and has examples that the command accepts. */

import { describe, expect, it } from 'vitest'
import type { Command } from '../../../src/cli/command.ts'
import { createProgram } from '../../../src/cli/program.ts'

const commands = treeOf(await createProgram())

describe.each(commands.map((command) => [command.fullName, command] as const))(
  'the help of %s',
  (name, command) => {
    it.each([
      ['a pipe', undefined],
      ['a wide terminal', 200],
    ])('fits 80 columns in %s', (_, columns) => {
      expect(helpOf(command, columns).filter((line) => line.length > 80)).toEqual([])
    })

    it('describes the command, its arguments and its options', () => {
      expect(command.description()).toMatch(/^[A-Z].*\.$/)
      for (const { description } of [...command.registeredArguments, ...command.options])
        expect(description).not.toBe('')
    })

    it('ends with examples that are valid command lines', async () => {
      const [, shown = ''] = helpOf(command, undefined).join('\n').split('\nExamples:\n')
      const examples = shown.trim().split(/\n */)
      for (const example of examples)
        expect(`${await commandRunBy(example)} `).toMatch(new RegExp(`^${name} `))
    })
  },
)

it.each([
  ['ringcache region create', 'missing required argument'],
  ['ringcache region create a b', 'too many arguments'],
  ['ringcache region create a --colour red', 'unknown option'],
  ['ringcache region create a --ttl soon', 'is invalid'],
  ['ringcache start', 'required option'],
  ['ringcache key list user:*', 'needs quotes'],
])('the check of help examples rejects the invalid example %s', async (example, reason) => {
  await expect(commandRunBy(example)).rejects.toThrow(reason)
})

it('the help wraps descriptions at the width of a narrow terminal', () => {
  const command = commands.find(({ fullName }) => fullName === 'ringcache region create') as Command
  expect(helpOf(command, 60).filter((line) => line.length > 60)).toEqual([])
})

function treeOf(command: Command): Command[] {
  return [command, ...command.commands.flatMap(treeOf)]
}

/** @param columns the width of the terminal, or undefined if the output is a pipe */
function helpOf(command: Command, columns: number | undefined): string[] {
  let text = ''
  command.configureOutput({
    writeOut: (part) => {
      text += part
    },
    getOutHelpWidth: () => columns as number,
  })
  command.outputHelp()
  return text.split('\n')
}

/** Parses a command line with the real command definitions, and returns the name of the command that would run. */
async function commandRunBy(line: string): Promise<string> {
  const [first, ...args] = (line.match(/'[^']*'|\S+/g) ?? []).map((word) => {
    if (/^'.*'$/.test(word)) return word.slice(1, -1)
    if (/[^\w.,:/=-]/.test(word)) throw new Error(`${word} needs quotes in a shell`)
    return word
  })
  const program = await createProgram(args[0])
  expect(first).toBe(program.name())
  let name = ''
  for (const command of treeOf(program)) {
    command.exitOverride().configureOutput({ writeErr: () => {} })
    if (command.commands.length > 0) continue
    command.action(() => {
      name = command.fullName
    })
  }
  await program.parseAsync(args, { from: 'user' })
  return name
}
