/** The coherent region of a `ProcessCluster`, for keys that are read from near caches. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'

export const COHERENT_REGION = 'coherent'

/** Returns whether the build supports near caches, and therefore coherent regions. */
export function supportsCoherentRegions(build: string): boolean {
  return existsSync(join(build, 'dist', 'client', 'near'))
}
