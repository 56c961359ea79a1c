/** Reads the dashboard's static files, which scripts/build-lib.ts builds from src/dashboard. */

import { readFile } from 'node:fs/promises'
import { CacheError } from '../../kernel/errors.ts'

/** @throws CacheError CONFIGURATION when the file is missing */
export async function readDashboardFile(name: string): Promise<Uint8Array> {
  try {
    return await readFile(new URL(`../../../dist/lib/dashboard/${name}`, import.meta.url))
  } catch (cause) {
    throw new CacheError(
      'CONFIGURATION',
      'the files of the dashboard are missing: run `npm run build`, or install ringcache again',
      { cause },
    )
  }
}
