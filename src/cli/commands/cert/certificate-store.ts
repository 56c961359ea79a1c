/**
 * Manages the files of a development certificate authority: `ca.crt`, `ca.key`, and a certificate with its key for each
 * node and client. Key files are readable only by their owner. Files are written atomically, because nodes watch them.
 */

import { createPrivateKey, X509Certificate } from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdir, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { systemClock } from '../../../adapters/system/clock.ts'
import {
  type CertificateRequest,
  createAuthority,
  issueCertificate,
  type KeyPair,
} from '../../../adapters/tls/authority.ts'
import { certificatesOf, type TlsConfig } from '../../../config/tls.ts'
import { CacheError } from '../../../kernel/errors.ts'
import { isPemInPlace } from '../../../kernel/secret-places.ts'
import { textOfFile } from '../../../kernel/text/file-text.ts'
import { shownText } from '../../terminal/shown-text.ts'

export interface Issued {
  readonly name: string
  readonly cert: string
  readonly key: string
}

const HOUR_MS = 3600 * 1000
const DAY_MS = 24 * HOUR_MS
/**
 * The validity of a certificate authority, which is long so that the authority outlives the certificates that it signs.
 */
const AUTHORITY_DAYS = 3650
const PEM_BLOCK = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----\r?\n?/g

export class CertificateStore {
  readonly #tls: TlsConfig
  readonly #replaces: boolean

  /**
   * @param replaces whether existing files may be overwritten
   * @throws CacheError CONFIGURATION if the configuration contains PEM text instead of a file path
   */
  constructor(tls: TlsConfig, replaces: boolean) {
    const inPlace = (['ca', 'cert', 'key'] as const).find((name) => isPemInPlace(tls[name]))
    if (inPlace !== undefined)
      throw configuration(
        `tls.${inPlace} contains PEM data, but this command writes files: set the option to a path`,
      )
    this.#tls = tls
    this.#replaces = replaces
  }

  get authorityFile(): string {
    return this.#tls.ca
  }

  get authorityKeyFile(): string {
    return join(dirname(this.#tls.ca), 'ca.key')
  }

  /** @throws CacheError CONFIGURATION when a file of these certificates exists and may not be overwritten */
  refuseExisting(names: readonly string[], withAuthority: boolean): void {
    if (this.#replaces) return
    const own = names.flatMap((name) => [
      certificatesOf(this.#tls, name).cert,
      certificatesOf(this.#tls, name).key,
    ])
    const files = withAuthority ? [this.authorityFile, this.authorityKeyFile, ...own] : own
    const found = files.find((file) => existsSync(file))
    if (found !== undefined)
      throw configuration(`${shownText(found)} already exists: use --force to replace it`)
  }

  async createAuthority(clusterName: string): Promise<void> {
    const pair = await newAuthority(clusterName)
    await writeAtomically(this.authorityKeyFile, pair.key, 0o600)
    await writeAtomically(this.authorityFile, pair.cert, 0o644)
    const ignored = join(dirname(this.authorityFile), '.gitignore')
    if (!existsSync(ignored)) await writeAtomically(ignored, '# Keys are secret.\n*.key\n', 0o644)
  }

  /** Creates a new authority and adds it at the start of the CA file. The previous authorities stay trusted. */
  async renewAuthority(clusterName: string): Promise<void> {
    const former = await readText(this.authorityFile)
    const pair = await newAuthority(clusterName)
    await writeAtomically(this.authorityFile, pair.cert + former, 0o644)
    await writeAtomically(this.authorityKeyFile, pair.key, 0o600)
  }

  /**
   * Removes every authority except the current signing authority from the CA file.
   * @returns the number of authorities removed
   */
  async dropFormerAuthorities(): Promise<number> {
    const { cert } = await this.#authority()
    const others = (await readText(this.authorityFile)).match(PEM_BLOCK) ?? []
    await writeAtomically(this.authorityFile, cert, 0o644)
    return others.length - 1
  }

  async issue(request: Omit<CertificateRequest, 'fromMs' | 'untilMs'>, days: number): Promise<Issued> {
    const authority = await this.#authority()
    const nowMs = systemClock.wallMs()
    const untilMs = Math.min(nowMs + days * DAY_MS, Date.parse(new X509Certificate(authority.cert).validTo))
    const pair = await issueCertificate(authority, { ...request, fromMs: nowMs - HOUR_MS, untilMs })
    const { cert, key } = certificatesOf(this.#tls, request.name)
    await writeAtomically(key, pair.key, 0o600)
    await writeAtomically(cert, pair.cert, 0o644)
    return { name: request.name, cert, key }
  }

  async #authority(): Promise<KeyPair> {
    const file = this.authorityKeyFile
    if (!existsSync(file))
      throw configuration(
        `${shownText(file)} is missing: only the machine that has the CA key can issue certificates. Run \`ringcache cert init\` to create a CA`,
      )
    const key = await readText(file)
    const privateKey = createPrivateKey(key)
    const blocks = (await readText(this.authorityFile)).match(PEM_BLOCK) ?? []
    const cert = blocks.find((block) => new X509Certificate(block).checkPrivateKey(privateKey))
    if (cert === undefined)
      throw configuration(
        `${shownText(file)} does not match any certificate in ${shownText(this.authorityFile)}`,
      )
    return { cert, key }
  }
}

/** Creates an authority whose name includes the current time, so that successive authorities cannot be confused. */
function newAuthority(clusterName: string): Promise<KeyPair> {
  const nowMs = systemClock.wallMs()
  const time = new Date(nowMs).toISOString().slice(0, 19)
  const validity = { fromMs: nowMs - HOUR_MS, untilMs: nowMs + AUTHORITY_DAYS * DAY_MS }
  return createAuthority(`${clusterName.slice(0, 30)} authority ${time}`, validity)
}

async function writeAtomically(file: string, text: string, mode: number): Promise<void> {
  const draft = `${file}.${process.pid}`
  try {
    await mkdir(dirname(file), { recursive: true })
    await writeFile(draft, text, { mode, flag: 'wx' })
    await rename(draft, file)
  } catch (cause) {
    await rm(draft, { force: true }).catch(() => {})
    throw configuration(`${shownText(file)} cannot be written: ${(cause as Error).message}`)
  }
}

async function readText(file: string): Promise<string> {
  try {
    return textOfFile(await readFile(file))
  } catch (cause) {
    throw configuration(`${shownText(file)} cannot be read: ${(cause as Error).message}`)
  }
}

function configuration(message: string): CacheError {
  return new CacheError('CONFIGURATION', message)
}
