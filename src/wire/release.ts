/** The version that a node reports. It is a constant because a bundled application has no package.json of ringcache. */

/** `npm run check` compares it with package.json. */
export const RELEASE_VERSION: string = '1.1.0'

/** All releases whose nodes report no version have this one. */
export const UNREPORTED_VERSION: string = '0.1.0'
