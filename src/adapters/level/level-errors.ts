/** Converts errors of LevelDB and the file system into messages that say what to do. */

import { CacheError, type ErrorCode } from '../../kernel/errors.ts'

export interface Place {
  /** The user's term for the folder, such as "data directory". */
  readonly what: string
  readonly folder: string
  /** The name of the configuration option that sets the folder. */
  readonly option: string
  readonly ifDamaged: string
}

/** Builds an error that says why a database cannot be opened, and what to do about it. */
export function openError(error: unknown, { what, folder, option, ifDamaged }: Place): CacheError {
  const codes = codesOf(error)
  const invalid = (message: string): CacheError => new CacheError('CONFIGURATION', message, { cause: error })
  if (codes.includes('LEVEL_LOCKED'))
    return invalid(
      `the ${what} ${folder} is used by another process: stop that node, or give this one a directory of its own (${option})`,
    )
  if (codes.some((code) => ['EACCES', 'EPERM', 'EROFS'].includes(code)))
    return invalid(
      `the ${what} ${folder} can't be written: give the node's user write permission, or choose another directory (${option})`,
    )
  if (codes.some((code) => ['ENOTDIR', 'EEXIST'].includes(code)))
    return invalid(`the ${what} ${folder} is not a folder: choose another path (${option})`)
  if (codes.includes('ENOSPC')) return invalid(`the disk of the ${what} ${folder} is full: free some space`)
  if (codes.includes('LEVEL_CORRUPTION')) return invalid(`the ${what} ${folder} is damaged: ${ifDamaged}`)
  return invalid(`the ${what} ${folder} can't be opened: ${reasonOf(error)}`)
}

/**
 * Builds an error that says why an operation on an open database failed.
 * @param doing a description of the attempted operation and its folder
 * @param ifDamaged the advice to give if the files are damaged
 */
export function diskError(code: ErrorCode, error: unknown, doing: string, ifDamaged?: string): CacheError {
  const codes = codesOf(error)
  const full = codes.includes('ENOSPC') || /no space left/i.test(reasonOf(error))
  // The regular expression matches the errors for a truncated or missing table file.
  const isDamaged =
    codes.includes('LEVEL_CORRUPTION') || /\.ldb: (?:invalid argument|no such file)/i.test(reasonOf(error))
  const isAdvised = ifDamaged !== undefined && isDamaged
  const said = isAdvised ? `${reasonOf(error)}. If the error persists, ${ifDamaged}` : reasonOf(error)
  const advice = full ? 'the disk is full; free some space' : said
  return new CacheError(code, `${doing} failed: ${advice}`, { cause: error })
}

/** The codes of the error and of its causes. */
export function codesOf(error: unknown): string[] {
  const codes: string[] = []
  for (let at = error; at instanceof Error; at = at.cause) {
    const { code } = at as NodeJS.ErrnoException
    if (code !== undefined) codes.push(code)
    // LevelDB writes the kind of an error before the path, and the system's text after it. The path may have any words.
    if (at.message.startsWith('Corruption: ')) codes.push('LEVEL_CORRUPTION')
    if (/: (permission denied|read-only file system)/i.test(at.message)) codes.push('EACCES')
    if (/: no space left/i.test(at.message)) codes.push('ENOSPC')
  }
  return codes
}

/** Returns the message of the innermost cause, which is LevelDB's own message. */
function reasonOf(error: unknown): string {
  let text = String(error)
  for (let at = error; at instanceof Error; at = at.cause) text = at.message
  return text
}
