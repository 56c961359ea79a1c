/** Splits chunks of bytes into lines of bounded length. */

import { HAS_NUL } from '../../kernel/text/file-text.ts'
import { toUtf8 } from './text-encoding.ts'

/** The maximum length of a line. The longest line that an export can produce is 30 MiB. */
const LINE_BYTES_MAX = 32 * 1024 * 1024
const NEWLINE = 0x0a
/**
 * Matches byte order marks, which occur at the start of a file, and in the middle where files were joined with `cat`.
 */
const BYTE_ORDER_MARKS = /^\ufeff+/

export interface TextLine {
  /** The line number, starting at 1. */
  readonly number: number
  /** The text of the line, or undefined if the line is unreadable. `problem` then gives the reason. */
  readonly text: string | undefined
  readonly problem: string
}

/**
 * Yields all lines that are not empty. At most one line and one chunk are in memory.
 * @param source the name of the source, for error messages
 * @throws CacheError SERIALIZATION if the source is not text
 */
export async function* readLines(
  chunks: AsyncIterable<Uint8Array>,
  source: string,
): AsyncGenerator<TextLine> {
  const line = new LineBuffer()
  for await (const chunk of toUtf8(chunks, source)) {
    let start = 0
    for (;;) {
      const end = chunk.indexOf(NEWLINE, start)
      const problem = line.add(chunk.subarray(start, end < 0 ? undefined : end))
      // Report an overlong line at once, because its end may be far away or missing.
      if (problem !== undefined) yield problem
      if (end < 0) break
      const text = line.take()
      if (text !== undefined) yield text
      start = end + 1
    }
  }
  const last = line.take()
  if (last !== undefined) yield last
}

class LineBuffer {
  readonly #decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
  #parts: Uint8Array[] = []
  #bytes = 0
  #number = 1

  /**
   * Appends bytes to the current line. Returns a problem report when the line first exceeds the length limit, and drops
   * the rest of that line.
   */
  add(part: Uint8Array): TextLine | undefined {
    const wasTooLong = this.#bytes > LINE_BYTES_MAX
    this.#bytes += part.length
    if (this.#bytes <= LINE_BYTES_MAX) {
      if (part.length > 0) this.#parts.push(part)
      return undefined
    }
    this.#parts = []
    if (wasTooLong) return undefined
    return this.#problem(
      `the line exceeds the limit of ${LINE_BYTES_MAX} bytes; each entry must be on its own line`,
    )
  }

  /** Finishes the current line and returns it. Returns undefined if the line was empty or too long. */
  take(): TextLine | undefined {
    const parts = this.#parts
    const wasTooLong = this.#bytes > LINE_BYTES_MAX
    this.#parts = []
    this.#bytes = 0
    const line = wasTooLong ? undefined : this.#decode(parts.length === 1 ? parts[0] : Buffer.concat(parts))
    this.#number++
    return line
  }

  #decode(bytes: Uint8Array = new Uint8Array()): TextLine | undefined {
    if (bytes.includes(0)) return this.#problem(`the line ${HAS_NUL}`)
    let text: string
    try {
      text = this.#decoder.decode(bytes).replace(BYTE_ORDER_MARKS, '')
    } catch {
      return this.#problem(
        'the line is not valid UTF-8; if the file uses a Windows code page, convert it with `iconv -f WINDOWS-1252 -t UTF-8`',
      )
    }
    return text.trim() === '' ? undefined : { number: this.#number, text, problem: '' }
  }

  #problem(problem: string): TextLine {
    return { number: this.#number, text: undefined, problem }
  }
}
