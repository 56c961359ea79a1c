/** The keys and tags of Next.js. They can have any length, and those of ringcache cannot. */

import { createHash } from 'node:crypto'

/** The limit of a tag. It also leaves a key room for its prefixes. */
const NAME_BYTES_MAX = 256
const PAGE_TAG = 'next:page:'
const BUILD_TAG = 'next:build:'

export function digest(text: string): string {
  // UTF-8 would make all lone surrogates alike.
  return createHash('sha256').update(text, 'utf16le').digest('base64url')
}

/** Returns the text itself where it fits, so that operators and other services can name it. */
export function fitted(text: string): string {
  return text !== '' && Buffer.byteLength(text) <= NAME_BYTES_MAX ? text : `sha256:${digest(text)}`
}

/** Next.js percent-encodes what is not ASCII in a tag. Operators and other services write it as the application does. */
export function spellingsOf(tag: string): string[] {
  const plain = tag.replace(/(?:%[89A-F][\dA-F])+/g, (run) =>
    Buffer.from(run.replaceAll('%', ''), 'hex').toString(),
  )
  return (plain === tag ? [tag] : [tag, plain]).map(fitted)
}

/** The key of a page ends in its path. */
export function pathOf(key: string): string {
  return key.replace(/^\/route-cache\/.*?\/\$(?=\/)/, '')
}

/** Keys and files have `/index` for the route `/`, and `/index/index` for the route `/index`. The manifest has the routes. */
export function routeOf(path: string): string {
  return path.replace(/^\/index(\/|$)/, '/')
}

/** The tag that a page has in all builds. */
export function pageTagOf(path: string): string {
  return PAGE_TAG + path
}

/** Whether the tag is one of `revalidatePath` or `res.revalidate`, and not one that the application gives to its data. */
export function isOfPath(tag: string): boolean {
  return tag.startsWith('_N_T_') || tag.startsWith(PAGE_TAG)
}

/** The tag under which the instances of a build repeat what they know about this one. */
export function buildTagOf(build: string, tag: string): string {
  return `${BUILD_TAG}${build}:${tag}`
}

export function isOfBuild(tag: string): boolean {
  return tag.startsWith(BUILD_TAG)
}

export function tagsOf(
  page: { readonly headers?: Readonly<Record<string, unknown>> | undefined } | null,
): string[] {
  const header = page?.headers?.['x-next-cache-tags']
  return typeof header === 'string' ? header.split(',') : []
}
