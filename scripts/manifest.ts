/** The checkout's package.json, as far as the scripts read it. */

import fs from 'node:fs'
import path from 'node:path'

/** The conditions of an entry point. */
export interface Conditions {
  readonly require?: { readonly types: string; readonly default: string }
  readonly default?: string
}

type Manifest = Record<'version' | 'license' | 'type' | 'engines' | 'main' | 'types', unknown> &
  Record<'dependencies' | 'devDependencies' | 'peerDependenciesMeta', Record<string, unknown>> & {
    readonly exports: Record<string, Conditions>
  }

/** The folder of package.json. */
export const root: string = path.resolve(import.meta.dirname, '..')
export const manifest: Manifest = JSON.parse(fs.readFileSync(path.join(root, 'package.json'), 'utf8'))
