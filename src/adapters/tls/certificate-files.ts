/**
 * Holds this process's certificate and key, and the certificates of the authorities that it trusts. Each is read from a
 * file or given as PEM text.
 *
 * Files may change at any time. `refresh` reads the files again, and adopts them only if they match each other and have
 * no new flaw. A wrong or half-written file therefore leaves the previous certificates in use. Code that caches a TLS
 * context detects changes by comparing `current.number`.
 *
 * Error messages name files and reasons, but never contain the content of a key file.
 */

import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto'
import { open, stat } from 'node:fs/promises'
import { setTimeout } from 'node:timers/promises'
import { createSecureContext, type SecureContext } from 'node:tls'
import { CacheError } from '../../kernel/errors.ts'
import { shownPath, unreadable } from '../../kernel/secret-places.ts'
import { textOfFile } from '../../kernel/text/file-text.ts'
import { type Flaws, flawsOf, REISSUE_ADVICE } from './certificate-flaws.ts'
import { isPem, type PemBlock, pemBlocks } from './pem.ts'
import { remoteCertificate } from './remote-certificate.ts'

/** The sources of the certificates. Each of `ca`, `cert` and `key` is a file path or PEM text. */
export interface CertificateSources {
  /** The certificates of the trusted authorities. By default, the authorities that Node.js trusts are used. */
  readonly ca?: string
  /** This process's certificate, followed by any intermediate certificates. */
  readonly cert?: string
  readonly key?: string
  /** The host at which peers reach this process. The certificate must name this host and be valid for servers. */
  readonly host?: string
  /**
   * Whether other nodes check this node's certificate when it connects to them. The option applies only to nodes.
   * - `none`: other nodes do not check the certificate.
   * - `now`: the certificate is checked, and the cluster already has other nodes.
   * - `later`: the certificate will be checked if other nodes join.
   */
  readonly provesToPeers?: 'none' | 'later' | 'now'
}

export interface Certificates {
  /** A version number that increases each time the certificates change. */
  readonly number: number
  readonly texts: { readonly ca?: string; readonly cert?: string; readonly key?: string }
  /** The TLS context for outgoing connections. */
  readonly context: SecureContext
  /** This process's own certificate. */
  readonly own: X509Certificate | undefined
  /** This process's certificate chain, followed by the certificates of any configured authorities. */
  readonly all: readonly X509Certificate[]
  readonly flaws: Flaws
}

export const TLS_VERSION_MIN = 'TLSv1.2'
const FILE_BYTES_MAX = 1024 * 1024
/**
 * The minimum time between two checks for changed certificate files, so that connections opened in quick succession
 * share one check.
 */
const LOOK_AGAIN_MS = 500
/**
 * The time allowed for replacing a certificate file and its key file one after the other. If the files are unusable but
 * were modified within this time, `open` retries.
 */
const REPLACING_MS = 1000
const REPLACING_LOOK_MS = 20

type Name = 'ca' | 'cert' | 'key'
const NAMES: readonly Name[] = ['ca', 'cert', 'key']

export class CertificateFiles {
  readonly #sources: CertificateSources
  #current: Certificates
  /** The inodes, sizes and modification times of the files when they were last read. */
  #stamp: string
  #problem: CacheError | undefined
  #looking: Promise<boolean> | undefined
  #lookedMs = 0
  /** Called each time new certificates have been adopted. */
  changed: (() => void) | undefined

  private constructor(sources: CertificateSources, current: Certificates, stamp: string) {
    this.#sources = sources
    this.#current = current
    this.#stamp = stamp
  }

  /** @throws CacheError CONFIGURATION when a file is missing or wrong, with what to do about it. */
  static async open(sources: CertificateSources): Promise<CertificateFiles> {
    for (;;) {
      const stamp = await stampOf(sources)
      try {
        return new CertificateFiles(sources, await read(sources, 1), stamp)
      } catch (error) {
        // Retry if a file was just modified. The certificate and the key are replaced one after the other, so they may
        // briefly not match.
        if (!(await isFresh(sources))) throw error
        await setTimeout(REPLACING_LOOK_MS)
      }
    }
  }

  get current(): Certificates {
    return this.#current
  }

  /** The error that keeps the newest files from being used, if any. */
  get problem(): CacheError | undefined {
    return this.#problem
  }

  /**
   * Reads the files again if they have changed.
   * @returns whether new certificates were adopted
   */
  refresh(): Promise<boolean> {
    this.#looking ??= this.#refresh().finally(() => {
      this.#looking = undefined
    })
    return this.#looking
  }

  /** Calls `refresh`, unless the files were checked within the last LOOK_AGAIN_MS. */
  async refreshIfDue(): Promise<void> {
    if (performance.now() - this.#lookedMs < LOOK_AGAIN_MS) return
    await this.refresh()
  }

  #refuseWorse({ flaws }: Certificates): void {
    const { flaws: known, own } = this.#current
    // Accept any replacement if the current certificate has expired, because the replacement cannot be worse.
    if (own !== undefined && Date.parse(own.validTo) <= Date.now()) return
    const flaw = Object.entries(flaws).find(([kind]) => !(kind in known))
    if (flaw !== undefined)
      throw configurationError(`the certificate ${shownSource(this.#sources.cert, 'cert')} ${flaw[1]}`)
  }

  async #refresh(): Promise<boolean> {
    try {
      const stamp = await stampOf(this.#sources)
      if (stamp === this.#stamp && this.#problem === undefined) return false
      const next = await read(this.#sources, this.#current.number + 1)
      this.#refuseWorse(next)
      this.#stamp = stamp
      this.#problem = undefined
      if (NAMES.every((name) => next.texts[name] === this.#current.texts[name])) return false
      this.#current = next
      this.changed?.()
      return true
    } catch (error) {
      this.#problem =
        error instanceof CacheError ? error : new CacheError('CONFIGURATION', String(error), { cause: error })
      return false
    } finally {
      this.#lookedMs = performance.now()
    }
  }
}

/** Returns whether any certificate or key file was modified within the last REPLACING_MS. */
async function isFresh(sources: CertificateSources): Promise<boolean> {
  const ages = NAMES.map(async (name) => {
    const source = sources[name]
    if (source === undefined || isPem(source)) return Number.POSITIVE_INFINITY
    const found = await stat(source).catch(() => undefined)
    return found === undefined ? Number.POSITIVE_INFINITY : Math.abs(Date.now() - found.mtimeMs)
  })
  return Math.min(...(await Promise.all(ages))) < REPLACING_MS
}

async function stampOf(sources: CertificateSources): Promise<string> {
  const stamps = NAMES.map(async (name) => {
    const source = sources[name]
    if (source === undefined || isPem(source)) return ''
    const found = await stat(source).catch(() => undefined)
    return found === undefined ? 'none' : `${found.ino} ${found.size} ${found.mtimeMs}`
  })
  return (await Promise.all(stamps)).join('\n')
}

async function read(sources: CertificateSources, number: number): Promise<Certificates> {
  if ((sources.cert === undefined) !== (sources.key === undefined))
    throw configurationError('a certificate needs its key: give `cert` and `key`, or neither')
  const texts: { ca?: string; cert?: string; key?: string } = {}
  const [caName = '', certName = '', keyName = ''] = NAMES.map((name) => shownSource(sources[name], name))
  let authorities: X509Certificate[] = []
  if (sources.ca !== undefined) {
    const blocks = pemBlocks(await textOf(sources.ca))
    authorities = certificatesIn(blocks, caName)
    texts.ca = blocks?.map(({ text }) => text).join('') ?? ''
  }
  let chain: X509Certificate[] = []
  if (sources.cert !== undefined && sources.key !== undefined) {
    const given = certificatesIn(pemBlocks(await textOf(sources.cert)), certName)
    texts.key = keyBlockIn(await textOf(sources.key))
    const key = privateKeyIn(texts.key, keyName)
    const own = given.find((one) => one.checkPrivateKey(key))
    if (own === undefined)
      throw configurationError(
        `the key ${keyName} does not belong to the certificate ${certName}: replace both`,
      )
    if (sources.host !== undefined) checkServer(own, sources.host, certName)
    chain = [own, ...given.filter((one) => one !== own)]
    texts.cert = chain.join('')
  }
  const { provesToPeers } = sources
  const flaws = flawsOf(
    chain,
    provesToPeers === undefined ? undefined : authorities,
    provesToPeers !== 'none',
  )
  if (provesToPeers === 'now' && flaws.usage !== undefined)
    throw configurationError(`the certificate ${certName} ${flaws.usage}`)
  try {
    const context = createSecureContext({ ...texts, minVersion: TLS_VERSION_MIN })
    return { number, texts, own: chain[0], all: [...chain, ...authorities], flaws, context }
  } catch (cause) {
    throw configurationError(`the certificate ${certName} can't be used: ${reasonOf(cause)}`)
  }
}

async function textOf(source: string): Promise<string> {
  if (isPem(source)) return source
  try {
    const file = await open(source)
    try {
      const bytes = Buffer.alloc(FILE_BYTES_MAX)
      const { bytesRead } = await file.read(bytes, 0, FILE_BYTES_MAX, 0)
      const text = textOfFile(bytes.subarray(0, bytesRead))
      bytes.fill(0, 0, bytesRead)
      return text
    } finally {
      await file.close()
    }
  } catch (cause) {
    const advice =
      shownPath(source) !== source
        ? '. Give the path of a file, or PEM with its lines -----BEGIN … and -----END …'
        : (cause as NodeJS.ErrnoException).code === 'ENOENT'
          ? '. `ringcache cert init` creates certificates for the nodes of cluster.yaml, `ringcache cert issue NAME` those of others'
          : ''
    throw configurationError(unreadable(source, cause) + advice)
  }
}

/** Parses the certificates among the PEM blocks, and throws unless there is at least one certificate. */
function certificatesIn(blocks: readonly PemBlock[] | undefined, name: string): X509Certificate[] {
  if (blocks === undefined)
    throw configurationError(
      `${name} holds no certificate, or one that is incomplete: -----END CERTIFICATE----- is missing`,
    )
  const found = blocks.filter(({ label }) => label === 'CERTIFICATE')
  if (found.length === 0)
    throw configurationError(`${name} holds no certificate in PEM (-----BEGIN CERTIFICATE-----)`)
  return found.map(({ text }, i) => {
    try {
      return new X509Certificate(text)
    } catch {
      throw configurationError(`certificate ${i + 1} of ${name} is damaged or incomplete`)
    }
  })
}

/** Returns the first private key block of a PEM text, or '' if the text has no such block. */
function keyBlockIn(text: string): string {
  return pemBlocks(text)?.find(({ label }) => label.endsWith('PRIVATE KEY'))?.text ?? ''
}

/** Throws unless the certificate is a server certificate for `host`, because peers would otherwise refuse it. */
function checkServer(certificate: X509Certificate, host: string, name: string): void {
  const { covers, isServer } = remoteCertificate(certificate)
  if (!isServer)
    throw configurationError(
      `the certificate ${name} is not valid for servers (extended key usage serverAuth): ${REISSUE_ADVICE}`,
    )
  if (!covers(host))
    throw configurationError(
      `the certificate ${name} is not for ${host}, where others reach this node, but for ${certificate.subjectAltName ?? 'no host'}: ${REISSUE_ADVICE}`,
    )
}

function privateKeyIn(text: string, name: string): KeyObject {
  try {
    return createPrivateKey(text)
  } catch {
    // Leave out the original error, because its message may quote the private key.
    const isEncrypted = /ENCRYPTED/.test(text)
    throw configurationError(
      isEncrypted
        ? `the key ${name} needs a password: store it without one, readable for this user only`
        : `${name} holds no private key in PEM, or an incomplete one`,
    )
  }
}

function shownSource(source: string | undefined, name: Name): string {
  return source === undefined || isPem(source) ? `\`${name}\`` : shownPath(source)
}

function reasonOf(cause: unknown): string {
  return cause instanceof Error ? cause.message : String(cause)
}

function configurationError(message: string): CacheError {
  return new CacheError('CONFIGURATION', message)
}
