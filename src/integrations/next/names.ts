/** Converts the keys and tags of Next.js, which can have any length, to ringcache's length-limited keys and tags. */

import { createHash } from 'node:crypto'

/**
 * The maximum length of a ringcache tag. The same limit is applied to keys, where it leaves enough room for prefixes.
 */
const NAME_BYTES_MAX = 256
const PAGE_TAG = 'next:page:'
const BUILD_TAG = 'next:build:'

export function digest(text: string): string {
  // Hash the text as UTF-16, because UTF-8 would encode all lone surrogates identically.
  return createHash('sha256').update(text, 'utf16le').digest('base64url')
}

/**
 * Returns a hash of the text if it is empty or too long. Any other text is returned unchanged, so that operators and
 * other services can refer to it.
 */
export function hashIfTooLong(text: string): string {
  return text !== '' && Buffer.byteLength(text) <= NAME_BYTES_MAX ? text : `sha256:${digest(text)}`
}

/**
 * Returns the tag and, if different, its decoded form. Next.js percent-encodes the non-ASCII characters of a tag,
 * whereas operators and other services write the tag unencoded, as the application does.
 */
export function spellingsOf(tag: string): string[] {
  const plain = tag.replace(/(?:%[89A-F][\dA-F])+/g, (run) =>
    Buffer.from(run.replaceAll('%', ''), 'hex').toString(),
  )
  return (plain === tag ? [tag] : [tag, plain]).map(hashIfTooLong)
}

/** Extracts a page's path from the end of its Next.js cache key. */
export function pathOf(key: string): string {
  return key.replace(/^\/route-cache\/.*?\/\$(?=\/)/, '')
}

/**
 * Converts a path as used in keys and file names to the route listed in the manifest. `/index` becomes `/`, and
 * `/index/index` becomes `/index`.
 */
export function routeOf(path: string): string {
  return path.replace(/^\/index(\/|$)/, '/')
}

/** Returns the tag that identifies a page across all builds. */
export function pageTagOf(path: string): string {
  return PAGE_TAG + path
}

/** Returns the tag that `res.revalidate` invalidates before its render. Only other such renders check it. */
export function revalidationTagOf(path: string): string {
  return `next:revalidation:${path}`
}

/** Returns whether the tag names a path (for `revalidatePath` or `res.revalidate`) rather than application data. */
export function isPathTag(tag: string): boolean {
  return tag.startsWith('_N_T_') || tag.startsWith(PAGE_TAG)
}

/**
 * Returns a variant of `tag` that applies only to the prerendered pages of one build. Invalidating the variant affects
 * no other cached result.
 */
export function buildTagOf(build: string, tag: string): string {
  return `${BUILD_TAG}${build}:${tag}`
}

export function isBuildTag(tag: string): boolean {
  return tag.startsWith(BUILD_TAG)
}

export function tagsOf(
  page: { readonly headers?: Readonly<Record<string, unknown>> | undefined } | null,
): string[] {
  const header = page?.headers?.['x-next-cache-tags']
  return typeof header === 'string' ? header.split(',') : []
}
