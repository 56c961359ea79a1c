import { describe, expect, it } from 'vitest'
import { parseClusterConfig } from '../../../src/config/load.ts'
import { certificatesOf, type TlsConfig } from '../../../src/config/tls.ts'

const LOCAL = "nodes: [{ id: a, address: '127.0.0.1:7401' }]\n"
const NON_LOOPBACK_NODES = "nodes: [{ id: a, address: '10.0.0.1:7401' }]\n"

const parse = (text: string): ReturnType<typeof parseClusterConfig> => parseClusterConfig(text, 'c.yaml')

describe('the `tls` section of cluster.yaml', () => {
  it("takes each node's files from `folder`, or from explicit paths", () => {
    const inFolder = parse(`${LOCAL}tls: { folder: pki/ }`).tls as TlsConfig
    expect(certificatesOf(inFolder, 'a')).toEqual({ ca: 'pki/ca.crt', cert: 'pki/a.crt', key: 'pki/a.key' })
    const elsewhere = parse(
      `${LOCAL}tls: { ca: /etc/ca.pem, cert: '/run/{node}/tls.crt', key: /run/tls.key }`,
    )
    expect(certificatesOf(elsewhere.tls as TlsConfig, 'b')).toEqual({
      ca: '/etc/ca.pem',
      cert: '/run/b/tls.crt',
      key: '/run/tls.key',
    })
  })

  it('requires encryption but no client certificates by default', () => {
    expect(parse(`${LOCAL}tls:`).tls).toMatchObject({ mode: 'required', clients: 'optional' })
    expect(parse(LOCAL).tls).toBeUndefined()
  })

  it('lets nodes listen on non-loopback addresses only if clients also need credentials', () => {
    expect(parse(`${NON_LOOPBACK_NODES}tls: { clients: required }`).warnings).toEqual([])
    const refused: [string, RegExp][] = [
      ['', /neither encrypted nor authenticated\. Run `ringcache cert init`/],
      ['tls: {}', /clients need no credentials\. Set `clients: certificate-or-token`/],
      ['tls: { mode: optional }', /neither encrypted nor authenticated\. Set `mode: required`/],
    ]
    for (const [section, message] of refused) {
      expect(() => parse(NON_LOOPBACK_NODES + section)).toThrow(message)
      // With `insecure: true`, the same configuration is accepted with a warning.
      const { warnings } = parse(`${NON_LOOPBACK_NODES}insecure: true\n${section}`)
      expect(warnings).toEqual([
        expect.stringMatching(/^c\.yaml:2:11: insecure is true, and nodes listen on non-loopback/),
      ])
      expect(warnings[0]).toMatch(message)
    }
  })

  it('refuses to require client certificates while TLS itself is optional', () => {
    expect(() => parse(`${LOCAL}tls: { mode: optional, clients: required }`)).toThrow(
      /^c\.yaml:2:33: tls\.clients is "required", but `tls\.mode` is optional/,
    )
  })
})
