/**
 * Builds the earlier releases that tests need, unless they are already built. Run it with `tsx
 * test/support/processes/build-releases.ts`.
 *
 * Building in advance keeps the builds from competing with running tests for CPU time. Access to the npm registry is
 * needed if a release has other dependencies than this checkout.
 */

import { buildRelease, hasCommit, isBuilt, RELEASES } from '../../harness/earlier-release.ts'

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
