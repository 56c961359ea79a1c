/**
 * `tsx scripts/build-releases.ts`: builds the earlier releases that tests run, unless they are built. A test would build its
 * release itself, but beside the clusters of other tests. A release with other packages than this checkout needs the registry.
 */

import { buildRelease, hasCommit, isBuilt, RELEASES } from '../test/support/earlier-release.ts'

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
