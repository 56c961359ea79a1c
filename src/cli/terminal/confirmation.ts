/**
 * Asks the operator to confirm a command that affects more than its arguments show, such as deleting all keys that
 * match a pattern.
 */

import { createInterface } from 'node:readline/promises'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'

/**
 * Resolves when the operator agrees, or has agreed with `--yes`.
 * @param what a description of the action, such as `delete 12 entries from the region sessions of the cluster shop`
 * @throws CacheError INVALID_ARGUMENT if there is no terminal for the prompt, or ABORTED if the answer is no
 */
export async function confirm(what: string, isAgreed: boolean): Promise<void> {
  if (isAgreed) return
  if (!canAsk())
    throw invalidArgument(
      `this would ${what}. There is no terminal to ask for confirmation: add --yes to proceed`,
    )
  if (!(await promptYesNo(`This will ${what}. Continue? [y/N] `)))
    throw new CacheError('ABORTED', 'nothing was changed')
}

export function canAsk(): boolean {
  return process.stdin.isTTY && process.stderr.isTTY
}

async function promptYesNo(question: string): Promise<boolean> {
  // Prompt on stderr, because stdout is reserved for the command's result.
  using lines = createInterface({ input: process.stdin, output: process.stderr })
  const stop = new AbortController()
  // Treat Ctrl-C and Ctrl-D as the answer "no".
  lines.once('SIGINT', () => lines.close()).once('close', () => stop.abort())
  try {
    return /^\s*y(es)?\s*$/i.test(await lines.question(question, { signal: stop.signal }))
  } catch {
    return false
  }
}
