/** The version that a node reports. It is a constant because a bundled application has no package.json of ringcache. */

/** The version of this release. `npm run check` verifies that it matches package.json. */
export const RELEASE_VERSION: string = '2.0.0'

/**
 * The version assumed for a node that reports no version. All releases that did not report a version were numbered
 * 0.1.0.
 */
export const UNREPORTED_VERSION: string = '0.1.0'
