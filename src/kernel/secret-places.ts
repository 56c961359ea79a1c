/**
 * Helpers for files and environment variables that hold secrets. Users sometimes pass the secret itself instead of its
 * path or variable name, so messages hide any path or name that looks like a secret.
 */

const HIDDEN = 'what was given (not shown: it looks like a secret, not like a path)'
const EXTENSION = /\.[a-z][a-z0-9]{1,4}$/
const RANDOM = /[A-Za-z0-9+=_]{16}|=$/
const LAST_PART_MAX = 24

/** Returns the path for use in a message, or a placeholder if the path may actually be a key or a token. */
export function shownPath(path: string): string {
  if (path.includes('-----') || path.includes('\n')) return HIDDEN
  if (EXTENSION.test(path)) return path
  const last = path.split(/[/\\]/).at(-1) ?? ''
  return last.length <= LAST_PART_MAX && !RANDOM.test(path) ? path : HIDDEN
}

/**
 * Returns whether `path` is actually PEM data rather than a path. The check also recognizes PEM data that is
 * base64-encoded or lacks its BEGIN and END lines.
 */
export function isPemInPlace(path: string): boolean {
  return /-----BEGIN |LS0tLS1CRUdJTi|(?:[A-Za-z0-9+/=]\s*){160}/.test(path)
}

/** Returns an environment variable's name for use in a message, or a placeholder if the name may actually be a key. */
export function shownVariable(name: string): string {
  return /^(?:[A-Z_][A-Z0-9]{0,19}|[a-z_]{1,20})(?:_[A-Za-z0-9]{1,20})*$/.test(name)
    ? name
    : '(not shown: its name looks like a secret)'
}

/**
 * Describes why a file cannot be read. The system's error message is not used, because it contains the path, which may
 * be a secret.
 */
export function unreadable(path: string, cause: unknown): string {
  const { code = 'unknown error' } = cause as { readonly code?: string }
  const known: Readonly<Record<string, string>> = {
    ENOENT: 'there is no such file',
    ENAMETOOLONG: 'there is no such file',
    EACCES: 'this user may not read it',
    EISDIR: 'it is a folder',
  }
  return `${shownPath(path)} can't be read: ${known[code] ?? code}`
}
