/** The option `tls` of `connect`, and the environment variables that stand for it. */

import { invalidArgument } from '../../kernel/errors.ts'
import { refuseUnknown } from '../../kernel/option-checks.ts'
import { textOfFile } from '../../kernel/text/file-text.ts'

/** Paths of files in PEM, or their contents. Files are read again when they change. */
export interface TlsOptions {
  /** The certificate authorities that sign the nodes' certificates. Default: the authorities that Node.js trusts. */
  readonly ca?: string | Uint8Array
  /** The client's certificate, which is needed if the nodes ask for one. */
  readonly cert?: string | Uint8Array
  /** The key of `cert`, without a password. */
  readonly key?: string | Uint8Array
}

/** Validated TlsOptions. Each member is a file path or PEM text. */
export interface TlsSources {
  readonly ca?: string
  readonly cert?: string
  readonly key?: string
}

const VARIABLE_BY_OPTION = { ca: 'RINGCACHE_CA', cert: 'RINGCACHE_CERT', key: 'RINGCACHE_KEY' } as const
const OPTION_NAMES = ['ca', 'cert', 'key'] as const

/**
 * Resolves the option `tls`. The environment variables apply with `tls: true`, and also if the option is omitted and
 * one of the variables is set.
 * @returns undefined if TLS is off
 * @throws CacheError INVALID_ARGUMENT, which never quotes a value, because the value may be a private key
 */
export function resolveTls(
  option: boolean | TlsOptions | undefined,
  variables: Readonly<Record<string, string | undefined>>,
): TlsSources | undefined {
  if (option === false) return undefined
  if (option === undefined || option === true) {
    const environmentValues = OPTION_NAMES.map(
      (name) => [name, variables[VARIABLE_BY_OPTION[name]] ?? ''] as const,
    )
    const sources = Object.fromEntries(environmentValues.filter(([, value]) => value !== ''))
    return option === true || Object.keys(sources).length > 0 ? sources : undefined
  }
  if (typeof option !== 'object' || option === null)
    throw invalidArgument("tls must be true or an object of files, such as { ca: 'certs/ca.crt' }")
  refuseUnknown(option, OPTION_NAMES, 'tls')
  const presentNames = OPTION_NAMES.filter((name) => option[name] !== undefined)
  return Object.fromEntries(presentNames.map((name) => [name, pathOrPemOf(option[name], name)]))
}

function pathOrPemOf(value: unknown, name: string): string {
  if (typeof value === 'string' && value !== '') return value
  if (value instanceof Uint8Array) return textOfFile(value)
  throw invalidArgument(`tls.${name} must be the path of a file in PEM, or its contents`)
}
