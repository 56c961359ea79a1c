/** The cost of TLS between clients and nodes, and between nodes. */

import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { TestAuthority } from '../../scripts/harness/certificates.ts'
import { costOf, type Load, PLAIN } from './clusters.ts'

const NODES = ['node1', 'node2', 'node3']

export async function measureTls(load: Load): Promise<number> {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-bench-tls-'))
  const file = (name: string): string => join(folder, name)
  try {
    const authority = await TestAuthority.create()
    writeFileSync(file('ca.crt'), authority.ca)
    for (const name of [...NODES, 'client']) {
      const { cert, key } = await (name === 'client' ? authority.client() : authority.node({ name }))
      writeFileSync(file(`${name}.crt`), cert)
      writeFileSync(file(`${name}.key`), key)
    }
    const variables = {
      RINGCACHE_CA: file('ca.crt'),
      RINGCACHE_CERT: file('client.crt'),
      RINGCACHE_KEY: file('client.key'),
    }
    const sections = [`tls: { folder: '${folder}', clients: required }`]
    return await costOf(PLAIN, { name: 'TLS', settings: { sections }, variables }, load)
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}
