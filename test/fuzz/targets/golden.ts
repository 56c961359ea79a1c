/** Loads valid sample inputs from the golden files in test/unit/golden. */

import { bytesOf, readGolden } from '../../unit/golden/golden-file.ts'

/**
 * Returns the samples in a golden file whose names begin with one of `words`. Samples that the file does not store in
 * full are skipped.
 */
export function golden(file: string, ...words: readonly string[]): Uint8Array[] {
  return [...readGolden(file)].flatMap(([name, line]) => {
    const bytes = words.some((word) => `${name} `.startsWith(`${word} `)) ? bytesOf(line) : undefined
    return bytes === undefined ? [] : [bytes]
  })
}
