/**
 * The certificates of this process: its own with its key, and those of the authorities that it trusts. They come from
 * files, or from texts in PEM.
 *
 * Files may change at any time. `refresh` reads them again and takes them over only if they belong together and have no
 * new flaw, so that a wrong or half-written file leaves the former certificates in use. Whoever keeps a connection context compares
 * `current.number`.
 *
 * Messages name files and reasons. They never hold what is in a key file.
 */

import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto'
import { open, stat } from 'node:fs/promises'
import { setTimeout } from 'node:timers/promises'
import { createSecureContext, type SecureContext } from 'node:tls'
import { CacheError } from '../../kernel/errors.ts'
import { shownPath, textOfFile, unreadable } from '../../kernel/secret-places.ts'
import { ANOTHER, type Flaws, flawsOf } from './certificate-flaws.ts'
import { isPem, type PemBlock, pemBlocks } from './pem.ts'
import { remoteCertificate } from './remote-certificate.ts'

/** Paths, or texts in PEM. */
export interface CertificateSources {
  /** Certificates of trusted authorities. Undefined: those that Node.js trusts. */
  readonly ca?: string
  /** This process's certificate, with intermediate ones after it. */
  readonly cert?: string
  readonly key?: string
  /** Where others reach this process: its certificate has to name that host, and to be valid for servers. */
  readonly host?: string
  /**
   * For a node. `none`: other nodes do not look at its certificate when it connects. `now`, `later`: they do, and the
   * cluster has others or may get some.
   */
  readonly provesToPeers?: 'none' | 'later' | 'now'
}

export interface Certificates {
  /** Grows with each change. */
  readonly number: number
  readonly texts: { readonly ca?: string; readonly cert?: string; readonly key?: string }
  /** For connections to others. */
  readonly context: SecureContext
  /** This process's own one. */
  readonly own: X509Certificate | undefined
  /** Its own chain and the authorities, as far as they are given. */
  readonly all: readonly X509Certificate[]
  readonly flaws: Flaws
}

export const TLS_VERSION_MIN = 'TLSv1.2'
const FILE_BYTES_MAX = 1024 * 1024
/** Connections that follow each other share one look at the files. */
const LOOK_AGAIN_MS = 500
/** How long it may take to replace a certificate and its key. */
const REPLACING_MS = 1000
const REPLACING_LOOK_MS = 20

type Name = 'ca' | 'cert' | 'key'
const NAMES: readonly Name[] = ['ca', 'cert', 'key']

export class CertificateFiles {
  readonly #sources: CertificateSources
  #current: Certificates
  /** Size and times of the files when they were last read. */
  #stamp: string
  #problem: CacheError | undefined
  #looking: Promise<boolean> | undefined
  #lookedMs = 0
  /** Called after each change. */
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
        // Somebody may be replacing them, one after the other.
        if (!(await isFresh(sources))) throw error
        await setTimeout(REPLACING_LOOK_MS)
      }
    }
  }

  get current(): Certificates {
    return this.#current
  }

  /** Why the newest files are not in use, if so. */
  get problem(): CacheError | undefined {
    return this.#problem
  }

  /** Reads the files again if they have changed. @returns whether other certificates are in use than before */
  refresh(): Promise<boolean> {
    this.#looking ??= this.#refresh().finally(() => {
      this.#looking = undefined
    })
    return this.#looking
  }

  /** Like `refresh`, but not if that was done a moment ago. */
  async refreshNowAndThen(): Promise<void> {
    if (performance.now() - this.#lookedMs < LOOK_AGAIN_MS) return
    await this.refresh()
  }

  #refuseWorse({ flaws }: Certificates): void {
    const { flaws: known, own } = this.#current
    // Any other is as good as one that has expired.
    if (own !== undefined && Date.parse(own.validTo) <= Date.now()) return
    const flaw = Object.entries(flaws).find(([kind]) => !(kind in known))
    if (flaw !== undefined)
      throw wrong(`the certificate ${shownSource(this.#sources.cert, 'cert')} ${flaw[1]}`)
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

/** Whether one of the files was written just now. */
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
    throw wrong('a certificate needs its key: give `cert` and `key`, or neither')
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
      throw wrong(`the key ${keyName} does not belong to the certificate ${certName}: replace both`)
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
    throw wrong(`the certificate ${certName} ${flaws.usage}`)
  try {
    const context = createSecureContext({ ...texts, minVersion: TLS_VERSION_MIN })
    return { number, texts, own: chain[0], all: [...chain, ...authorities], flaws, context }
  } catch (cause) {
    throw wrong(`the certificate ${certName} can't be used: ${reasonOf(cause)}`)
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
    throw wrong(unreadable(source, cause) + advice)
  }
}

/** The certificates among the blocks, at least one. */
function certificatesIn(blocks: readonly PemBlock[] | undefined, name: string): X509Certificate[] {
  if (blocks === undefined)
    throw wrong(
      `${name} holds no certificate, or one that is incomplete: -----END CERTIFICATE----- is missing`,
    )
  const found = blocks.filter(({ label }) => label === 'CERTIFICATE')
  if (found.length === 0) throw wrong(`${name} holds no certificate in PEM (-----BEGIN CERTIFICATE-----)`)
  return found.map(({ text }, i) => {
    try {
      return new X509Certificate(text)
    } catch {
      throw wrong(`certificate ${i + 1} of ${name} is damaged or incomplete`)
    }
  })
}

/** '' if there is none. */
function keyBlockIn(text: string): string {
  return pemBlocks(text)?.find(({ label }) => label.endsWith('PRIVATE KEY'))?.text ?? ''
}

/** Others would refuse the certificate. */
function checkServer(certificate: X509Certificate, host: string, name: string): void {
  const { covers, isServer } = remoteCertificate(certificate)
  if (!isServer)
    throw wrong(
      `the certificate ${name} is not valid for servers (extended key usage serverAuth): ${ANOTHER}`,
    )
  if (!covers(host))
    throw wrong(
      `the certificate ${name} is not for ${host}, where others reach this node, but for ${certificate.subjectAltName ?? 'no host'}: ${ANOTHER}`,
    )
}

function privateKeyIn(text: string, name: string): KeyObject {
  try {
    return createPrivateKey(text)
  } catch {
    // The cause may quote the text.
    const isEncrypted = /ENCRYPTED/.test(text)
    throw wrong(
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

function wrong(message: string): CacheError {
  return new CacheError('CONFIGURATION', message)
}
