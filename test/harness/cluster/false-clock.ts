/**
 * Shifts the wall clock of one process with libfaketime (scripts/install-faketime.sh). The monotonic clock is
 * unaffected, as when an administrator or NTP sets a machine's time.
 */

import { readdirSync, renameSync, writeFileSync } from 'node:fs'

/** How many seconds a process may cache the clock offset before reading the offset file again. */
const CACHE_SECONDS = 1

export class ShiftedClock {
  readonly #file: string
  readonly env: Readonly<Record<string, string>>

  /** @param file the file that stores the clock offset */
  constructor(library: string, file: string) {
    this.#file = file
    this.set(0)
    this.env = {
      LD_PRELOAD: library,
      FAKETIME_TIMESTAMP_FILE: file,
      FAKETIME_CACHE_DURATION: String(CACHE_SECONDS),
      FAKETIME_DONT_FAKE_MONOTONIC: '1',
      DONT_FAKE_MONOTONIC: '1',
    }
  }

  /** Returns the path of libfaketime, or undefined if the library is not installed. */
  static library(): string | undefined {
    for (const folder of ['/usr/lib/x86_64-linux-gnu', '/usr/lib/aarch64-linux-gnu', '/usr/lib']) {
      const place = `${folder}/faketime`
      try {
        // Node.js uses threads, so it needs the multi-threaded variant of the library.
        const file = readdirSync(place).find((name) => name === 'libfaketimeMT.so.1')
        if (file !== undefined) return `${place}/${file}`
      } catch {
        // The folder does not exist, so try the next folder.
      }
    }
    return undefined
  }

  /** Sets the offset of the wall clock. The change takes effect within a second. */
  set(offsetSeconds: number): void {
    const sign = offsetSeconds < 0 ? '-' : '+'
    writeFileSync(`${this.#file}.new`, `${sign}${Math.abs(offsetSeconds)}\n`)
    renameSync(`${this.#file}.new`, this.#file)
  }
}
