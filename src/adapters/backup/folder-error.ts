/** Converts system errors in a backup folder into errors that say what to do. */

import { CacheError } from '../../kernel/errors.ts'

/** @param what the attempted operation, for messages: `writing the backup folder /x` */
export function folderError(what: string, error: unknown): CacheError {
  if (error instanceof CacheError) return error
  const { code, path, message } = error as NodeJS.ErrnoException
  const failed = `${what} failed`
  const cause = { cause: error }
  switch (code) {
    case 'ENOENT':
      return new CacheError(
        'INVALID_ARGUMENT',
        `there is no ${path ?? 'such object'} in the backup folder`,
        cause,
      )
    case 'ENOSPC':
    case 'EDQUOT':
      return new CacheError('OVERLOADED', `${failed}: the disk is full; free some space`, cause)
    case 'EACCES':
    case 'EPERM':
      return new CacheError(
        'PERMISSION_DENIED',
        `${failed}: permission denied; give the node's user read and write access, or choose another folder`,
        cause,
      )
    case 'EROFS':
      return new CacheError(
        'PERMISSION_DENIED',
        `${failed}: the file system is read-only; mount a writable volume there that all nodes share, or choose another folder`,
        cause,
      )
    case 'ENOTDIR':
    case 'EEXIST':
      return new CacheError(
        'CONFIGURATION',
        `${failed}: ${path ?? 'it'} is not a folder; choose another path`,
        cause,
      )
    default:
      return new CacheError('INTERNAL', `${failed}: ${message}`, cause)
  }
}
