/** Replaces client/connect-embedded.ts in the package ringcache-client, which contains no node. */

import { CacheError } from '../kernel/errors.ts'

export function connectEmbedded(): never {
  throw new CacheError(
    'CONFIGURATION',
    "ringcache-client contains no node: for the option embedded, install the package ringcache and import connect from 'ringcache'",
  )
}
