/** Adds the section `tls` to the text of a cluster.yaml. Comments and format stay as they are. */

import { isDeepStrictEqual } from 'node:util'
import { isMap, parseDocument } from 'yaml'

/** The TLS mode to write. `optional` is for a running cluster that is migrating to TLS. */
export type Mode = 'required' | 'optional'

interface Section {
  readonly comment: string
  readonly text: string
}

export const TLS_SECTIONS: Readonly<Record<Mode, Section>> = {
  required: {
    comment:
      '# Connections are encrypted, and clients need a certificate (`ringcache cert issue`) or a token (`ringcache token create`).\n',
    text: 'tls:\n  folder: certs\n  clients: certificate-or-token\n',
  },
  optional: {
    comment:
      '# Both encrypted and plain connections are accepted. Once all clients use TLS, replace the last line with `clients: certificate-or-token`.\n',
    text: 'tls:\n  folder: certs\n  mode: optional\n',
  },
}

/** Returns whether the text is a configuration without a `tls` section. */
export function lacksTls(text: string): boolean {
  const found = mapIn(text)
  return found !== undefined && !('tls' in found)
}

/** Returns the configuration with a `tls` section added. The original formatting may be lost. */
export function configuredWithTls(text: string, mode: Mode): string {
  const document = parseDocument(text, { uniqueKeys: false })
  document.set('tls', parseDocument(TLS_SECTIONS[mode].text).getIn(['tls']))
  return document.toString()
}

/**
 * Appends the `tls` section to the text.
 * @returns undefined if a section cannot simply be appended, for example because the file is JSON
 */
export function withTlsSection(text: string, mode: Mode): string | undefined {
  const lineEnd = text.includes('\r\n') ? '\r\n' : '\n'
  const { comment, text: section } = TLS_SECTIONS[mode]
  const gap = text.endsWith('\n') ? lineEnd : lineEnd + lineEnd
  const changed = text + gap + (comment + section).replaceAll('\n', lineEnd)
  const { tls, ...rest } = mapIn(changed) ?? {}
  return tls !== undefined && isDeepStrictEqual(rest, mapIn(text)) ? changed : undefined
}

function mapIn(text: string): Readonly<Record<string, unknown>> | undefined {
  // Duplicate keys are left to source.ts, which finds them in linear time.
  const document = parseDocument(text, { merge: true, uniqueKeys: false })
  if (document.errors.length > 0 || !isMap(document.contents)) return undefined
  return document.toJS() as Readonly<Record<string, unknown>>
}
