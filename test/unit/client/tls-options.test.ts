import { describe, expect, it } from 'vitest'
import { resolveTls, type TlsOptions } from '../../../src/client/options/tls-options.ts'

const VARIABLES = { RINGCACHE_CA: 'ca.crt', RINGCACHE_CERT: 'own.crt', RINGCACHE_KEY: 'own.key' }
const FILES = { ca: 'ca.crt', cert: 'own.crt', key: 'own.key' }

describe('the `tls` option', () => {
  it('the client uses TLS if the option or a TLS environment variable is set', () => {
    expect(resolveTls(undefined, {})).toBeUndefined()
    expect(resolveTls(undefined, { RINGCACHE_CA: '' })).toBeUndefined()
    expect(resolveTls(undefined, { RINGCACHE_CA: 'ca.crt' })).toEqual({ ca: 'ca.crt' })
    expect(resolveTls(undefined, VARIABLES)).toEqual(FILES)
    expect(resolveTls(true, {})).toEqual({})
    expect(resolveTls(true, VARIABLES)).toEqual(FILES)
    expect(resolveTls(false, VARIABLES)).toBeUndefined()
  })

  it('does not mix explicitly given files with files from environment variables', () => {
    expect(resolveTls({ ca: 'other.crt' }, VARIABLES)).toEqual({ ca: 'other.crt' })
    expect(resolveTls({ ca: Buffer.from('-----BEGIN …') }, {})).toEqual({ ca: '-----BEGIN …' })
  })

  it('never includes an invalid value in its error message', () => {
    for (const key of [{ secret: 'hunter2' }, ['hunter2'], '']) {
      const refused = (): unknown => resolveTls({ key } as unknown as TlsOptions, {})
      expect(refused).toThrow(/^tls\.key must be the path of a file in PEM, or its contents$/)
    }
    expect(() => resolveTls('yes' as never, {})).toThrow(/tls must be true or an object/)
    expect(() => resolveTls({ pfx: 'hunter2' } as never, {})).toThrow(
      /^tls has no option "pfx"; there are: ca, cert, key$/,
    )
  })
})
