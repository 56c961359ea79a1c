/** Reads the files of an audit log, oldest first. */

import { createReadStream } from 'node:fs'
import { readdir } from 'node:fs/promises'

const LINE_FEED = 10
/** The maximum length of a line in the audit log. */
const LINE_BYTES_MAX = 1024 * 1024

const FILE_NAME = /^audit-(\d{12,})\.jsonl$/

/** Builds a file's name from the sequence number of its first entry, so that names sort by age. */
export function fileName(firstSequence: number): string {
  return `audit-${String(firstSequence).padStart(12, '0')}.jsonl`
}

/** Returns the sequence number in a file name, or undefined if the file is not part of an audit log. */
export function firstSequenceOf(name: string): number | undefined {
  const [, digits] = FILE_NAME.exec(name) ?? []
  return digits === undefined ? undefined : Number(digits)
}

/**
 * Returns the names of the audit files in a folder, oldest first.
 * @throws the file system's error
 */
export async function auditFiles(folder: string): Promise<string[]> {
  const names = await readdir(folder)
  return names
    .filter((name) => firstSequenceOf(name) !== undefined)
    .sort((a, b) => (firstSequenceOf(a) ?? 0) - (firstSequenceOf(b) ?? 0))
}

export interface FileLine {
  /** The content of the line, without its line feed. */
  readonly bytes: Uint8Array
  /** Whether the line is complete. This is false for a file's last line if its line feed is missing. */
  readonly isWhole: boolean
}

/**
 * Yields the lines of a file. An overlong line is yielded in several pieces.
 * @throws the file system's error
 */
export async function* linesOf(path: string): AsyncGenerator<FileLine> {
  let rest: Buffer = Buffer.alloc(0)
  for await (const chunk of createReadStream(path) as AsyncIterable<Buffer>) {
    const bytes = rest.length === 0 ? chunk : Buffer.concat([rest, chunk])
    let from = 0
    for (let to = bytes.indexOf(LINE_FEED); to !== -1; to = bytes.indexOf(LINE_FEED, from)) {
      yield { bytes: bytes.subarray(from, to), isWhole: true }
      from = to + 1
    }
    rest = bytes.subarray(from)
    if (rest.length <= LINE_BYTES_MAX) continue
    yield { bytes: rest, isWhole: true }
    rest = Buffer.alloc(0)
  }
  if (rest.length > 0) yield { bytes: rest, isWhole: false }
}
