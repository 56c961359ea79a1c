/**
 * Converts a file to UTF-8 as it is read, if its byte-order mark declares UTF-16. A compressed file or a Redis dump is
 * refused with an error that names its format.
 */

import { TextDecoder } from 'node:util'
import { serializationError } from '../../kernel/errors.ts'
import { encodingOf } from '../../kernel/text/file-text.ts'

const SIGNATURE_BYTES = 5

const COMPRESSED: readonly (readonly [name: string, command: string, start: readonly number[]])[] = [
  ['gzip', 'gunzip -c', [0x1f, 0x8b]],
  ['zstd', 'zstd -dc', [0x28, 0xb5, 0x2f, 0xfd]],
  ['xz', 'xz -dc', [0xfd, 0x37, 0x7a, 0x58]],
  ['bzip2', 'bunzip2 -c', [0x42, 0x5a, 0x68]],
  ['zip', 'unzip -p', [0x50, 0x4b, 0x03, 0x04]],
]

/**
 * @param source the name of the source, for error messages
 * @throws CacheError SERIALIZATION if the bytes are not text
 */
export async function* toUtf8(chunks: AsyncIterable<Uint8Array>, source: string): AsyncGenerator<Uint8Array> {
  let start: Uint8Array | undefined = new Uint8Array()
  let decoder: TextDecoder | undefined
  for await (const chunk of chunks) {
    let bytes = chunk
    if (start !== undefined) {
      start = bytes = Buffer.concat([start, chunk])
      if (start.length < SIGNATURE_BYTES) continue
      decoder = decoderOf(start, source)
      start = undefined
    }
    yield decoder === undefined ? bytes : decoded(decoder, bytes, source)
  }
  if (start !== undefined) yield start
  if (decoder !== undefined) yield decoded(decoder, undefined, source)
}

/** Returns the UTF-16 decoder for a file that begins with `bytes`, or undefined for UTF-8. */
function decoderOf(bytes: Uint8Array, source: string): TextDecoder | undefined {
  for (const [name, command, start] of COMPRESSED) {
    if (start.every((byte, i) => bytes[i] === byte))
      throw serializationError(
        `${source} is compressed (${name}): pipe the output of \`${command} FILE\` to stdin`,
      )
  }
  if (Buffer.from('REDIS').every((byte, i) => bytes[i] === byte))
    throw serializationError(
      `${source} is a Redis dump (RDB), but an import reads JSON lines: read the keys from a Redis server, and write them in the format of docs/reference/export.md`,
    )
  const encoding = encodingOf(bytes)
  return encoding === 'utf-8' ? undefined : new TextDecoder(encoding, { fatal: true })
}

/** @param bytes the next chunk, or undefined at the end of the input */
function decoded(decoder: TextDecoder, bytes: Uint8Array | undefined, source: string): Uint8Array {
  try {
    return Buffer.from(decoder.decode(bytes, { stream: bytes !== undefined }), 'utf8')
  } catch {
    throw serializationError(
      `${source} begins in UTF-16 but continues in another encoding: convert its parts to UTF-8 before you join them`,
    )
  }
}
