/** The files that `npm run docs` generates. */

import { adminTypes } from './admin-types.ts'
import { apiDoc } from './api.ts'
import { commandsDoc } from './commands.ts'
import { configurationDoc } from './configuration.ts'
import { observabilityDoc } from './observability.ts'
import { securityDoc } from './security.ts'

export interface GeneratedDoc {
  /** The path of the file, relative to the root of the project. */
  readonly path: string
  readonly text: string
}

/**
 * Yields the generated files one at a time, because src/wire/services/admin.ts must be written before api.md is generated from
 * its types.
 */
export function* generatedDocs(): Generator<GeneratedDoc> {
  yield { path: 'src/wire/services/admin.ts', text: adminTypes() }
  yield { path: 'docs/reference/commands.md', text: commandsDoc() }
  yield { path: 'docs/reference/api.md', text: apiDoc() }
  yield { path: 'docs/reference/configuration.md', text: configurationDoc() }
  yield { path: 'docs/reference/observability.md', text: observabilityDoc() }
  yield { path: 'docs/reference/security.md', text: securityDoc() }
}
