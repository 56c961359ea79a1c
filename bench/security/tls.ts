/** The cost of TLS between clients and nodes, and between nodes. */

import { join } from 'node:path'
import { createCertificates } from './certificates.ts'
import { costOf, type Load, PLAIN } from './clusters.ts'

export async function measureTls(load: Load): Promise<number> {
  const folder = await createCertificates()
  try {
    const variables = {
      RINGCACHE_CA: folder.sources.ca,
      RINGCACHE_CERT: join(folder.path, 'client.crt'),
      RINGCACHE_KEY: join(folder.path, 'client.key'),
    }
    const sections = [`tls: { folder: '${folder.path}', clients: required }`]
    return await costOf(PLAIN, { name: 'TLS', settings: { sections }, variables }, load)
  } finally {
    folder.remove()
  }
}
