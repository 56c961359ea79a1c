/** Finds the project's .proto files. They are read at run time, so there is no generated code. */

import { existsSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { CacheError } from '../../kernel/errors.ts'

/** The `proto` folder, which is shipped in the package next to `src` and `dist`. */
const FOLDER = fileURLToPath(new URL('../../../proto', import.meta.url))

/**
 * Returns the path of the `proto` folder.
 * @throws CacheError CONFIGURATION if the folder is missing, for example because ringcache was bundled into an
 * application
 */
export function protoFolder(): string {
  if (existsSync(FOLDER)) return FOLDER
  throw new CacheError(
    'CONFIGURATION',
    `a node needs the folder ${FOLDER}: install ringcache as a package, not as part of a bundle`,
  )
}
