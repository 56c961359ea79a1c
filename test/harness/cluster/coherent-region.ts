/**
 * The name of the coherent region of a `ProcessCluster`. In a coherent region, writes wait until the clients' near
 * caches have dropped the old value.
 */

import { existsSync } from 'node:fs'
import { join } from 'node:path'

export const COHERENT_REGION = 'coherent'

/** Returns whether the build supports near caches, and therefore coherent regions. */
export function supportsCoherentRegions(build: string): boolean {
  return ['near', 'near-caches'].some((folder) => existsSync(join(build, 'dist', 'client', folder)))
}
