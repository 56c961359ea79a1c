/** The documents generated from code. */

import { apiDoc } from './api.ts'
import { commandsDoc } from './commands.ts'
import { configurationDoc } from './configuration.ts'
import { observabilityDoc } from './observability.ts'
import { securityDoc } from './security.ts'

export interface GeneratedDoc {
  /** Relative to the root of the project. */
  readonly path: string
  readonly text: string
}

export function generatedDocs(): GeneratedDoc[] {
  return [
    { path: 'docs/reference/commands.md', text: commandsDoc() },
    { path: 'docs/reference/api.md', text: apiDoc() },
    { path: 'docs/reference/configuration.md', text: configurationDoc() },
    { path: 'docs/reference/observability.md', text: observabilityDoc() },
    { path: 'docs/reference/security.md', text: securityDoc() },
  ]
}
