/**
 * Reads golden files, which are text files beside the tests with recorded bytes. Each sample is a line `name: bytes`,
 * sorted by name. The bytes are written in hexadecimal, or as a JSON string if they are printable. A long sample is
 * recorded as its first bytes, its length and its SHA-256.
 *
 * Never change the line of a stored format, because disks hold such data. The lines of frames are what the previous
 * release sends, and change only when `PROTOCOL_VERSION_MIN` or the lowest feature level rises.
 */

import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'

export interface Sample {
  readonly name: string
  /** The bytes that the current code produces. */
  readonly bytes: Uint8Array
  /** Decodes the bytes from the golden file. The result must equal `value`. */
  readonly read?: (bytes: Uint8Array) => unknown
  readonly value?: unknown
}

/** Samples above this size are not recorded in full. */
const BYTES_MAX = 1400
const HEAD_BYTES = 64

/** Reads a golden file, and returns the recorded text of each sample by name. */
export function readGolden(file: string): Map<string, string> {
  const text = readFileSync(new URL(file, import.meta.url), 'utf8')
  const lines = text.split('\n').filter((line) => line !== '' && !line.startsWith('#'))
  return new Map(
    lines.map((line) => {
      const colon = line.indexOf(': ')
      return [line.slice(0, colon), line.slice(colon + 2)]
    }),
  )
}

export function describeBytes(bytes: Uint8Array): string {
  const buffer = Buffer.from(bytes)
  if (bytes.length > BYTES_MAX) {
    const sha256 = createHash('sha256').update(buffer).digest('hex')
    return `${buffer.toString('hex', 0, HEAD_BYTES)}… ${bytes.length} bytes, SHA-256 ${sha256}`
  }
  const isText = bytes.length > 0 && bytes.every((byte) => byte >= 0x20 && byte < 0x7f)
  return isText ? JSON.stringify(buffer.toString('latin1')) : buffer.toString('hex')
}

/** Returns the bytes of a recorded sample, or undefined if the sample was not recorded in full. */
export function bytesOf(line: string): Uint8Array | undefined {
  if (line.startsWith('"')) return new Uint8Array(Buffer.from(JSON.parse(line) as string, 'latin1'))
  return line.includes('…') ? undefined : new Uint8Array(Buffer.from(line, 'hex'))
}
