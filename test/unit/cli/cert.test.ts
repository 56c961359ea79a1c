import { X509Certificate } from 'node:crypto'
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { certCommand } from '../../../src/cli/commands/cert/cert.ts'
import { loadClusterConfig } from '../../../src/config/load.ts'
import { withTlsSection } from '../../../src/config/tls-section.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const CONFIG = `# Our cluster.
nodes: # three machines
  - { id: node1, address: 'cache-1.example:7401' }
  - { id: node2, address: '10.0.0.2:7401' }
  - { id: node3, address: '[2001:db8::3]:7401' }
`

describe('ringcache cert', () => {
  let folder: string
  let config: string
  let output: string

  beforeEach(() => {
    folder = folderForTest()
    config = join(folder, 'cluster.yaml')
    writeFileSync(config, CONFIG)
    vi.spyOn(console, 'log').mockImplementation((text: string) => {
      output += `${text}\n`
    })
  })
  afterEach(() => {
    vi.restoreAllMocks()
  })

  async function run(...args: readonly string[]): Promise<string> {
    output = ''
    const command = certCommand().exitOverride()
    for (const one of command.commands) one.exitOverride().configureOutput({ writeErr: () => {} })
    await command.parseAsync([...args, '-c', config], { from: 'user' })
    return output
  }
  const certificate = (name: string): X509Certificate =>
    new X509Certificate(readFileSync(join(folder, 'certs', `${name}.crt`)))

  it('does not treat inline PEM data in the configuration as a file path', async () => {
    const pem = '-----BEGIN PRIVATE KEY-----\nMIGH//AgEA\n-----END PRIVATE KEY-----\n'
    for (const key of [pem, Buffer.from(pem).toString('base64'), 'MIGH/AgEA'.repeat(20)]) {
      writeFileSync(config, `${CONFIG}tls: { clients: required, key: ${JSON.stringify(key)} }\n`)
      expect((await loadClusterConfig(config)).tls?.key).toBe(key)
      await expect(run('init')).rejects.toThrow(/^tls\.key contains PEM data, .* set the option to a path$/)
      expect(readdirSync(folder)).toEqual(['cluster.yaml'])
    }
  })

  it('sets up TLS, so that a configuration with non-loopback addresses becomes valid', async () => {
    await expect(loadClusterConfig(config)).rejects.toThrow(/not a loopback address/)
    expect(await run('init')).toContain('Added a `tls` section at the end')
    const { tls, warnings } = await loadClusterConfig(config)
    expect(tls).toMatchObject({ mode: 'required', clients: 'required', ca: join(folder, 'certs', 'ca.crt') })
    expect(warnings).toEqual([])
    expect(readFileSync(config, 'utf8').startsWith(CONFIG)).toBe(true)
    const ca = certificate('ca')
    for (const [name, host] of [
      ['node1', 'cache-1.example'],
      ['node2', '10.0.0.2'],
      ['node3', '2001:db8::3'],
    ] as const) {
      const node = certificate(name)
      expect([node.verify(ca.publicKey), node.checkIssued(ca)]).toEqual([true, true])
      expect(node.checkHost(host) ?? node.checkIP(host)).toBe(host)
      expect(node.checkHost('localhost')).toBe('localhost')
    }
    expect(certificate('admin').subject).toBe('CN=admin\nOU=admin')
  })

  it('keeps keys readable for their owner only, and out of version control', async () => {
    await run('init')
    const keys = readdirSync(join(folder, 'certs')).filter((name) => name.endsWith('.key'))
    expect(keys).toHaveLength(5)
    for (const key of keys) expect(statSync(join(folder, 'certs', key)).mode & 0o777).toBe(0o600)
    expect(readFileSync(join(folder, 'certs', '.gitignore'), 'utf8')).toContain('*.key')
  })

  it('fails before writing any file if a file already exists and --force is not given', async () => {
    await run('issue', 'shop').catch(() => {})
    await run('init', '--no-config')
    expect(readFileSync(config, 'utf8')).toBe(CONFIG)
    expect(output).toContain('clients: certificate-or-token')
    const before = certificate('ca').serialNumber
    await expect(run('init')).rejects.toThrow(/ca\.crt already exists: use --force/)
    await expect(run('issue', 'node1')).rejects.toThrow(/node1\.crt already exists: use --force/)
    expect(certificate('ca').serialNumber).toBe(before)
    await run('init', '--force')
    expect(certificate('ca').serialNumber).not.toBe(before)
  })

  it('issues client certificates with roles, and server certificates with host names', async () => {
    await run('init')
    expect(await run('issue', 'shop', '--role', 'reader,writer', '--days', '7')).toContain('RINGCACHE_CERT')
    const shop = certificate('shop')
    expect(shop.subject).toBe('CN=shop\nOU=reader\nOU=writer')
    expect(shop.keyUsage).toEqual(['1.3.6.1.5.5.7.3.2'])
    expect(Date.parse(shop.validTo) - Date.now()).toBeLessThan(7.1 * 86_400_000)
    await run('issue', 'node4', '--host', 'cache-4.example,10.0.0.4')
    expect(certificate('node4').checkIP('10.0.0.4')).toBe('10.0.0.4')
    await expect(run('issue', 'node1', '--force', '--role', 'admin')).rejects.toThrow(/servers have no roles/)
    for (const name of ['ca', '../shop', ''])
      await expect(run('issue', name)).rejects.toThrow(/must consist of|authority/)
  })

  it('rotates the certificate authority in steps, and trusts both authorities during the rotation', async () => {
    await run('init')
    const former = certificate('ca')
    await run('rotate')
    const text = readFileSync(join(folder, 'certs', 'ca.crt'), 'utf8')
    expect(text.match(/BEGIN/g)).toHaveLength(2)
    expect(certificate('node1').checkIssued(former)).toBe(true)
    await run('issue', '--all')
    const next = certificate('ca')
    for (const name of ['node1', 'admin']) expect(certificate(name).verify(next.publicKey)).toBe(true)
    expect(await run('rotate', '--finish')).toContain('Removed 1 CA from')
    expect(readFileSync(join(folder, 'certs', 'ca.crt'), 'utf8').match(/BEGIN/g)).toHaveLength(1)
    expect(certificate('ca').serialNumber).toBe(next.serialNumber)
  })

  it("uses this machine's host name in the certificate of a node that listens on 0.0.0.0", async () => {
    writeFileSync(config, "insecure: true\nnodes: [{ id: a, address: '0.0.0.0:7401' }]\n")
    expect(await run('init')).toContain('Remove `insecure: true`')
    expect(certificate('a').checkHost(hostname().toLowerCase())).toBeDefined()
  })

  it('does not append the `tls` section to a file in JSON style or with a YAML end-of-document marker', () => {
    expect(withTlsSection('name: a', 'required')).toMatch(/^name: a\n\n#.*\ntls:\n/)
    expect(withTlsSection('name: a\r\n', 'required')).toMatch(/^name: a\r\n\r\n#.*\r\ntls:\r\n/)
    expect(withTlsSection('{ "name": "a" }', 'required')).toBeUndefined()
    expect(withTlsSection('name: |\n  a\n...\n', 'required')).toBeUndefined()
  })
})
