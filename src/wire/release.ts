/** The version that a node reports. It is a constant because a bundled application has no package.json of ringcache. */

/** The version of this release. `npm run check` verifies that it matches package.json. */
export const RELEASE_VERSION: string = '2.0.0'
