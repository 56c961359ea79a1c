import { cacheLife, cacheTag } from 'next/cache'

export async function load(name, options) {
  const response = await fetch(`${process.env.ORIGIN}/${name}`, options)
  return response.text()
}

export async function cached(name, _padding) {
  'use cache'
  cacheLife('days')
  cacheTag(name)
  return load(name)
}

/**
 * A cached function that calls another cached function. The outer `cacheLife` overrides the lifetime of the inner call.
 */
export async function outer(name) {
  'use cache'
  cacheLife('days')
  return cached(name)
}
