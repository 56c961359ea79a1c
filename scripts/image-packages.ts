/**
 * The Dockerfile runs this script so that `npm prune --omit=dev` keeps the optional packages for `auth.jwt`, Kafka and
 * tracing. The script turns these packages into regular dependencies, at the versions in the lockfile.
 */

import fs from 'node:fs'
import { manifest } from './manifest.ts'

for (const name of Object.keys(manifest.peerDependenciesMeta)) {
  if (!['jose', '@platformatic/kafka'].includes(name) && !name.startsWith('@opentelemetry/')) continue
  manifest.dependencies[name] = manifest.devDependencies[name]
  for (const list of ['devDependencies', 'peerDependenciesMeta'] as const) delete manifest[list][name]
}
fs.writeFileSync('package.json', JSON.stringify(manifest, undefined, 2))
