/** Certificates for tests and benchmarks, made by the product's own code. */

import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import {
  type CertificateRequest,
  createAuthority,
  issueCertificate,
  type KeyPair,
} from '../../src/adapters/tls/authority.ts'
import { CertificateFiles } from '../../src/adapters/tls/certificate-files.ts'

const DAY_MS = 24 * 3600 * 1000
export const LOCAL_HOSTS: readonly string[] = ['localhost', '127.0.0.1', '::1']

export class TestAuthority {
  readonly pair: KeyPair

  private constructor(pair: KeyPair) {
    this.pair = pair
  }

  static async create(name = 'test authority'): Promise<TestAuthority> {
    return new TestAuthority(await createAuthority(name, validity()))
  }

  get ca(): string {
    return this.pair.cert
  }

  node(more: Partial<CertificateRequest> = {}): Promise<KeyPair> {
    return this.issue({ name: 'node1', hosts: LOCAL_HOSTS, ...more })
  }

  client(
    name = 'alice',
    units: readonly string[] = [],
    more: Partial<CertificateRequest> = {},
  ): Promise<KeyPair> {
    return this.issue({ name, units, ...more })
  }

  issue(request: Partial<CertificateRequest> & { name: string }): Promise<KeyPair> {
    return issueCertificate(this.pair, { ...validity(), ...request })
  }

  /**
   * Returns the TLS files for a node or a client that trusts this authority and, optionally, has the key pair `own`.
   */
  async files(own?: KeyPair): Promise<CertificateFiles> {
    return CertificateFiles.open({ ca: this.ca, ...own })
  }
}

export function validity(fromDays = -1, untilDays = 30): { fromMs: number; untilMs: number } {
  const now = Date.now()
  return { fromMs: now + fromDays * DAY_MS, untilMs: now + untilDays * DAY_MS }
}

/** A folder with certificate files that tests replace. */
export class CertificateFolder {
  readonly path: string = mkdtempSync(join(tmpdir(), 'ringcache-tls-'))
  readonly sources: { ca: string; cert: string; key: string } = {
    ca: join(this.path, 'ca.crt'),
    cert: join(this.path, 'own.crt'),
    key: join(this.path, 'own.key'),
  }

  write(texts: { ca?: string; cert?: string; key?: string }): void {
    for (const [name, text] of Object.entries(texts))
      writeFileSync(this.sources[name as keyof typeof texts], text)
  }

  remove(): void {
    rmSync(this.path, { recursive: true, force: true })
  }
}
