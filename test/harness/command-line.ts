/**
 * Parses the arguments of a benchmark or a chaos run. The usage text declares the options, each at the start of a line:
 * `--keys N` takes a value and `--quick` takes no value. Every command has `--help`.
 */

import { resolve } from 'node:path'
import { parseArgs } from 'node:util'

/**
 * Thrown by the constructor and the methods of `CommandLine` for an invalid argument. The message names the argument
 * and the allowed values.
 */
export class UsageError extends Error {}

const DECLARED_OPTION = /^ {2}--([a-z-]+)( \S)?/gm

export class CommandLine {
  /** The values given for each declared option. An option may be repeated. */
  readonly #given = new Map<string, readonly (string | boolean)[]>()

  constructor(args: readonly string[], usage: string) {
    const options: Record<string, { type: 'string' | 'boolean'; multiple: true; short?: string }> = {}
    for (const [, name = '', value] of usage.matchAll(DECLARED_OPTION))
      options[name] = { type: value === undefined ? 'boolean' : 'string', multiple: true }
    options['help'] = { type: 'boolean', multiple: true, short: 'h' }
    try {
      const { values } = parseArgs({ args: [...args], options })
      for (const name of Object.keys(options)) this.#given.set(name, values[name] ?? [])
    } catch (error) {
      throw new UsageError((error as Error).message)
    }
  }

  has(name: string): boolean {
    return this.#all(name).length > 0
  }

  /** Returns the value of the option. If the option is repeated, the last value wins. */
  text(name: string): string | undefined {
    return this.#all(name).at(-1)
  }

  /** Returns the value of the option, resolved to an absolute path. */
  path(name: string): string | undefined {
    const text = this.text(name)
    return text === undefined ? undefined : resolve(text)
  }

  number(name: string, otherwise: number, min: number, max: number): number {
    return numberOf(this.text(name) ?? String(otherwise), name, min, max)
  }

  whole(name: string, otherwise: number, min: number, max: number): number {
    return wholeNumberOf(this.text(name) ?? String(otherwise), name, min, max)
  }

  /** Returns all values of the option, which may be repeated or have comma-separated values. */
  list(name: string): string[] | undefined {
    const parts = this.#all(name).flatMap((text) => text.split(','))
    return this.has(name) ? parts.filter((part) => part !== '') : undefined
  }

  oneOf<T extends string>(name: string, allowed: readonly T[]): T | undefined {
    const text = this.text(name)
    return text === undefined ? undefined : choiceOf(text, name, allowed)
  }

  someOf<T extends string>(name: string, allowed: readonly T[]): T[] | undefined {
    return this.list(name)?.map((text) => choiceOf(text, name, allowed))
  }

  #all(name: string): string[] {
    const given = this.#given.get(name)
    if (given === undefined) throw new Error(`add --${name} to the usage text, which declares the options`)
    return given.map(String)
  }
}

export function wholeNumberOf(text: string, name: string, min: number, max: number): number {
  const value = numberOf(text, name, min, max)
  if (!Number.isInteger(value)) throw new UsageError(`--${name} ${text}: give a whole number`)
  return value
}

function numberOf(text: string, name: string, min: number, max: number): number {
  const value = Number(text)
  if (text.trim() === '' || !(value >= min && value <= max))
    throw new UsageError(`--${name} ${text}: give a number from ${min} to ${max}`)
  return value
}

function choiceOf<T extends string>(text: string, name: string, allowed: readonly T[]): T {
  const found = allowed.find((each) => each === text)
  if (found === undefined) throw new UsageError(`--${name} ${text}: choose of ${allowed.join(', ')}`)
  return found
}
