/**
 * The base class of all commands. It adds examples to Commander's help and wraps the help at 80 columns, or at the
 * width of a narrower terminal. scripts/docs/commands.ts generates the reference from the same descriptions.
 */

import { Command as BaseCommand, Help, type Option } from 'commander'
import { withoutPasswords } from '../kernel/errors.ts'
import { escapeExceptNewlines } from '../kernel/text/one-line.ts'

/** The help heading for the options that are shared by all commands that connect to a cluster. */
export const COMMON_OPTIONS = 'Common options:'

const COLUMNS_MAX = 80

export class Command extends BaseCommand {
  declare readonly commands: readonly Command[]
  readonly #examples: string[] = []

  constructor(name: string) {
    super(name)
    this.helpOption('-h, --help', 'show this help')
    this.addHelpText('after', () => ['\nExamples:', ...this.examples].join('\n  '))
    // Escape control characters in usage errors, because these errors quote the user's arguments.
    this.configureOutput({
      writeErr: (text) => process.stderr.write(escapeExceptNewlines(withoutPasswords(text))),
    })
  }

  /** The command's name including its parent commands, such as `ringcache region create`. */
  get fullName(): string {
    return this.parent instanceof Command ? `${this.parent.fullName} ${this.name()}` : this.name()
  }

  /**
   * The example command lines for the help. Without explicit examples, a command group shows the first example of each
   * subcommand, and any other command shows its full name.
   */
  get examples(): readonly string[] {
    if (this.#examples.length > 0) return this.#examples.map((args) => `${this.fullName} ${args}`.trimEnd())
    if (this.commands.length === 0) return [this.fullName]
    return this.commands.flatMap(({ examples }) => examples.slice(0, 1))
  }

  /**
   * Adds examples to the help.
   * @param lines the arguments of each example, as typed in a shell after the command's name
   */
  example(...lines: string[]): this {
    this.#examples.push(...lines)
    return this
  }

  override createHelp(): Help {
    return new NarrowHelp()
  }
}

class NarrowHelp extends Help {
  override minWidthToWrap = 20

  override prepareContext({ helpWidth }: { helpWidth?: number }): void {
    this.helpWidth = Math.min(helpWidth || COLUMNS_MAX, COLUMNS_MAX)
  }

  override subcommandTerm(command: BaseCommand): string {
    return super.subcommandTerm(command).replace(' [options]', '')
  }

  override optionDescription(option: Option): string {
    return `${super.optionDescription(option)}${option.mandatory ? ' (required)' : ''}`
  }

  /** Returns only the first sentence of a command's description, for the list of subcommands in the help. */
  override subcommandDescription(command: BaseCommand): string {
    return command.name() === 'help'
      ? 'Show the help of a command.'
      : command.description().replace(/\. .*/, '.')
  }

  /** Lists the command's own options first in the help, followed by the common options. */
  override groupItems<T extends BaseCommand | Option>(
    _all: T[],
    visible: T[],
    groupOf: (item: T) => string,
  ): Map<string, T[]> {
    const own = visible.filter((item) => groupOf(item) !== COMMON_OPTIONS)
    return super.groupItems(own, visible, groupOf)
  }
}
