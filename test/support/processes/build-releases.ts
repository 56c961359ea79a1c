/**
 * `tsx test/support/processes/build-releases.ts` builds the earlier releases that tests run, unless they are already built. Otherwise
 * a test would build its release itself, and compete with the running clusters of other tests. Building a release whose
 * dependencies differ from this checkout needs access to the npm registry.
 */

import { buildRelease, hasCommit, isBuilt, RELEASES } from './earlier-release.ts'

for (const commit of Object.values(RELEASES)) {
  if (isBuilt(commit)) continue
  if (!hasCommit(commit)) {
    console.error(`releases: this clone does not have ${commit}, so its tests are skipped`)
    continue
  }
  const startedMs = performance.now()
  buildRelease(commit)
  console.log(`releases: built ${commit} in ${((performance.now() - startedMs) / 1000).toFixed(1)} s`)
}
