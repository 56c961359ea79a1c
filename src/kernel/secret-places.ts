/** Files and variables that hold secrets. People give the secret itself by mistake, so messages name such a place with care. */

const HIDDEN = 'what was given (not shown: it looks like a secret, not like a path)'
const EXTENSION = /\.[a-z][a-z0-9]{1,4}$/
const RANDOM = /[A-Za-z0-9+=_]{16}|=$/
const LAST_PART_MAX = 24

/** The path, unless it may be a key or a token. */
export function shownPath(path: string): string {
  if (path.includes('-----') || path.includes('\n')) return HIDDEN
  if (EXTENSION.test(path)) return path
  const last = path.split(/[/\\]/).at(-1) ?? ''
  return last.length <= LAST_PART_MAX && !RANDOM.test(path) ? path : HIDDEN
}

/** Whether PEM stands in place of a path: as it is, in base64, or without its first and last line. */
export function isPemInPlace(path: string): boolean {
  return /-----BEGIN |LS0tLS1CRUdJTi|(?:[A-Za-z0-9+/=]\s*){160}/.test(path)
}

/** The name of an environment variable, unless it may be a key. */
export function shownVariable(name: string): string {
  return /^(?:[A-Z_][A-Z0-9]{0,19}|[a-z_]{1,20})(?:_[A-Za-z0-9]{1,20})*$/.test(name)
    ? name
    : '(not shown: its name looks like a secret)'
}

/** Why a file can't be read. The message of the system would repeat the path. */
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

/** The text of such a file: UTF-8, or UTF-16 as PowerShell writes it. */
export function textOfFile(bytes: Uint8Array): string {
  const [a, b, c, d] = bytes
  const isLittle = (a === 0xff && b === 0xfe) || (a !== 0 && b === 0 && d === 0)
  const isBig = (a === 0xfe && b === 0xff) || (a === 0 && b !== 0 && c === 0)
  return new TextDecoder(isLittle ? 'utf-16le' : isBig ? 'utf-16be' : 'utf-8').decode(bytes)
}
