/**
 * The format of encrypted exports. The first line names the key. Each further line holds one encrypted piece of the
 * plain export's text.
 *
 * ```
 * {"ringcache":"export","format":2,"sealedWith":{"key":"2026-01","dataKey":"…"}}
 * base64 of the first piece (security/sealer.ts)
 * ```
 *
 * Pieces are numbered, so a removed or reordered piece is detected. Truncation is detected because the plain export's
 * closing line is then missing.
 */

import { CacheError } from '../../kernel/errors.ts'
import * as is from '../../kernel/shapes.ts'
import { parseJson } from '../../kernel/shapes.ts'
import type { Opener, SealedWith, Sealer } from '../../security/sealer.ts'
import type { StorageKeys } from '../../security/storage-keys.ts'
import type { WriteText } from './exporter.ts'

/** The format number of encrypted exports. Releases that do not support this format report a clear error. */
const FORMAT = 2
const PIECE_BYTES = 1024 * 1024
const LINE_BYTES_MAX = 2 * PIECE_BYTES
const HEAD = `{"ringcache":"export","format":${FORMAT},"sealedWith":`
const NEWLINE = 0x0a

/** Wraps `write` so that all text is written in encrypted form. */
export function encryptedWriter(sealer: Sealer, write: WriteText): WriteText {
  let pieces = 0
  return async (text) => {
    if (pieces === 0) await write(`${HEAD}${JSON.stringify(sealer.sealedWith)}}\n`)
    const bytes = Buffer.from(text)
    for (let at = 0; at < bytes.length; at += PIECE_BYTES) {
      const sealed = sealer.seal(`export ${pieces++}`, bytes.subarray(at, at + PIECE_BYTES))
      await write(`${Buffer.from(sealed.buffer, sealed.byteOffset, sealed.length).toString('base64')}\n`)
    }
  }
}

/**
 * Yields the plain text of an export, and decrypts it if necessary.
 * @param keys loads the encryption keys, and is called only for an encrypted export
 * @throws CacheError CONFIGURATION if the key is missing, or DATA_LOSS if the file was modified
 */
export async function* decryptedExport(
  chunks: AsyncIterable<Uint8Array>,
  source: string,
  keys: () => Promise<StorageKeys>,
): AsyncGenerator<Uint8Array> {
  let opener: Opener | undefined
  let isPlain = false
  let pieces = 0
  let rest: Buffer = Buffer.alloc(0)
  const open = async (line: Buffer): Promise<Uint8Array | undefined> => {
    if (line.length === 0) return undefined
    if (line.subarray(0, HEAD.length).toString('latin1') === HEAD) {
      opener = await (await keys()).openerFor(source, readHead(line, source))
      pieces = 0
      return undefined
    }
    try {
      return opener?.open(`export ${pieces++}`, Buffer.from(line.toString('latin1'), 'base64'))
    } catch (cause) {
      throw new CacheError(
        'DATA_LOSS',
        `${source}: encrypted chunk ${pieces} was modified or is out of order`,
        {
          cause,
        },
      )
    }
  }
  for await (const chunk of chunks) {
    if (isPlain) {
      yield chunk
      continue
    }
    rest = Buffer.concat([rest, chunk])
    if (opener === undefined && !mayBeEncrypted(rest)) {
      isPlain = true
      yield rest
      continue
    }
    for (let end = rest.indexOf(NEWLINE); end >= 0; end = rest.indexOf(NEWLINE)) {
      const piece = await open(rest.subarray(0, end))
      rest = rest.subarray(end + 1)
      if (piece !== undefined) yield piece
    }
    if (rest.length > LINE_BYTES_MAX)
      throw new CacheError('DATA_LOSS', `${source}: a line is too long for an encrypted export`)
  }
  if (isPlain || rest.length === 0) return
  if (opener === undefined) yield rest
  else throw new CacheError('DATA_LOSS', `${source} ends in the middle of a line: the file is incomplete`)
}

/** Returns whether the bytes read so far match the start of an encrypted export. */
function mayBeEncrypted(start: Buffer): boolean {
  const text = start.toString('latin1', 0, HEAD.length)
  return HEAD.startsWith(text)
}

const isHead = is.recordOf({ sealedWith: is.recordOf({ key: is.text, dataKey: is.text }) })

function readHead(line: Buffer, source: string): SealedWith {
  const head = parseJson(line.toString(), isHead)
  if (head !== undefined) return head.sealedWith
  throw new CacheError('DATA_LOSS', `${source}: the first line of this encrypted export is damaged`)
}
