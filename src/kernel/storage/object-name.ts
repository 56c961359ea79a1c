/**
 * Names of objects in folders and buckets, such as those of backups: parts joined by `/`. A part consists of letters,
 * digits, `.`, `_`, `=` and `-`, and does not begin with a dot, so a name is a safe path and needs no escaping.
 */

import { invalidArgument } from '../errors.ts'

const PART = /^[A-Za-z0-9_=-][A-Za-z0-9._=-]*$/
const NAME_BYTES_MAX = 512

/** Checks that the name is a valid object name. @throws CacheError INVALID_ARGUMENT */
export function checkObjectName(name: string): void {
  if (name.length <= NAME_BYTES_MAX && name.split('/').every((part) => PART.test(part))) return
  throw invalidArgument(
    `${JSON.stringify(name.slice(0, 80))} can't be the name of an object in a backup: use letters, digits and . _ = - in parts joined by /, ${NAME_BYTES_MAX} bytes at most`,
  )
}
