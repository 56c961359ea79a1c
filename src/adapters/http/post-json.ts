/** Sends JSON to a webhook. No error contains the URL, which may be a secret. Redirects are not followed. */

import { CacheError } from '../../kernel/errors.ts'

/**
 * Posts `value` as JSON.
 * @returns the HTTP status of the response
 * @throws CacheError UNAVAILABLE if the request fails, or if no response arrives before `signal` is aborted
 */
export async function postJson(url: string, value: object, signal: AbortSignal): Promise<number> {
  // These modules are loaded only if an alert fires.
  const { request } = await (url.startsWith('https:') ? import('node:https') : import('node:http'))
  return new Promise<number>((resolve, reject) => {
    const headers = { 'content-type': 'application/json' }
    request(url, { method: 'POST', headers, signal, agent: false }, (response) => {
      resolve(response.statusCode ?? 0)
      response.destroy()
    })
      .on('error', reject)
      .end(JSON.stringify(value))
  }).catch(({ code = 'the request failed' }: NodeJS.ErrnoException) => {
    throw new CacheError('UNAVAILABLE', signal.aborted ? 'no answer in time' : code)
  })
}
