/** Sends JSON to a webhook. No error contains the URL, which may be a secret. Redirects are not followed. */

import { unescape as percentDecoded } from 'node:querystring'
import { CacheError } from '../../kernel/errors.ts'

/**
 * Posts `value` as JSON.
 * @returns the HTTP status of the response
 * @throws CacheError UNAVAILABLE if the request fails, or if no response arrives before `signal` is aborted
 */
export async function postJson(url: string, value: object, signal: AbortSignal): Promise<number> {
  const { origin, pathname, search, username, password } = new URL(url)
  const headers = new Headers({ 'content-type': 'application/json' })
  // `fetch` refuses a URL with credentials, so they are sent as basic authentication.
  if (username !== '' || password !== '')
    headers.set(
      'authorization',
      `Basic ${Buffer.from(percentDecoded(`${username}:${password}`)).toString('base64')}`,
    )
  const request = {
    method: 'POST',
    headers,
    body: JSON.stringify(value),
    redirect: 'manual',
    signal,
  } as const
  try {
    const response = await fetch(origin + pathname + search, request)
    await response.body?.cancel()
    return response.status
  } catch (error) {
    const { code, message = 'the request failed' } = ((error as Error).cause ??
      {}) as Partial<NodeJS.ErrnoException>
    throw new CacheError('UNAVAILABLE', signal.aborted ? 'no answer in time' : (code ?? message))
  }
}
