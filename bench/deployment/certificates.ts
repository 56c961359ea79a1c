/** Creates a folder with certificates for three nodes and a client, in the layout that `tls.folder` expects. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { CertificateFolder, TestAuthority } from '../../test/harness/certificates.ts'

export async function createCertificates(): Promise<CertificateFolder> {
  const folder = new CertificateFolder()
  const authority = await TestAuthority.create()
  folder.write({ ca: authority.ca })
  for (const name of ['node1', 'node2', 'node3', 'client']) {
    const { cert, key } = await (name === 'client' ? authority.client() : authority.node({ name }))
    writeFileSync(join(folder.path, `${name}.crt`), cert)
    writeFileSync(join(folder.path, `${name}.key`), key)
  }
  return folder
}
