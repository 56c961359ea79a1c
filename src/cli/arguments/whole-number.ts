/** Parses arguments that are counts. */

import { InvalidArgumentError } from 'commander'

/** Parses an integer of at least 1. */
export function wholeNumber(text: string): number {
  const number = Number(text)
  if (!/^\d+$/.test(text) || number < 1 || !Number.isSafeInteger(number))
    throw new InvalidArgumentError('The value must be an integer of at least 1.')
  return number
}

/** Returns a parser for integers from 1 to `max`. */
export function wholeNumberUpTo(max: number): (text: string) => number {
  return (text) => {
    const number = Number(text)
    if (!/^\d+$/.test(text) || number < 1 || number > max)
      throw new InvalidArgumentError(`The value must be an integer from 1 to ${max}.`)
    return number
  }
}
