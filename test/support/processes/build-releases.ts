/**
 * Builds the previous release, unless it is already built. Building in advance keeps the build from competing with
 * running tests for CPU time. Access to the npm registry is needed if the release has other dependencies than this
 * checkout.
 */

import { buildRelease, hasCommit, PREVIOUS_RELEASE } from '../../harness/earlier-release.ts'

if (hasCommit(PREVIOUS_RELEASE)) buildRelease(PREVIOUS_RELEASE)
else console.error(`releases: this clone does not have ${PREVIOUS_RELEASE}, so its tests are skipped`)
