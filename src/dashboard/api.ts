/**
 * Sends requests to the node that served the page. The access token is stored only for this browser tab, and is sent
 * only in a header.
 */

import { useEffect, useState } from 'preact/hooks'
import type { DashboardRoutes } from '../wire/services/dashboard.ts'
import { TOKEN_HEADER } from '../wire/services/http.ts'

const TOKEN = 'ringcache.token'
const TIMEOUT_MS = 2_000
/** The timeout for routes that read a cached value or a backup store. */
export const LONG_TIMEOUT_MS = 15_000

export interface Failure {
  /** The HTTP status, or 0 if no response arrived. */
  readonly status: number
  /** The error code, which is set only if the response came from the node itself. */
  readonly code?: string
  readonly message: string
}

/** The result of a request or poll. After a failed poll, `data` holds the last successful response. */
export interface Polled<Data> {
  readonly data?: Data | undefined
  readonly failure?: Failure
}

export function hasToken(): boolean {
  return sessionStorage.getItem(TOKEN) !== null
}

/** Stores or removes the token, and reloads the page to clear data that only the previous user may see. */
export function changeToken(token: string | undefined): void {
  if (token === undefined) sessionStorage.removeItem(TOKEN)
  else sessionStorage.setItem(TOKEN, token)
  location.reload()
}

export function isRefusal(failure: Failure | undefined): boolean {
  return failure?.status === 401 || failure?.status === 403
}

export async function request<Route extends keyof DashboardRoutes>(
  route: Route,
  query: string[][] = [],
  timeoutMs: number = TIMEOUT_MS,
): Promise<Polled<DashboardRoutes[Route]>> {
  const token = sessionStorage.getItem(TOKEN)
  try {
    // Build the URL from the origin and path only. The page's address may contain the password of a proxy, and `fetch`
    // refuses URLs with credentials.
    const url = new URL(
      `dashboard/${route}?${new URLSearchParams(query)}`,
      location.origin + location.pathname,
    )
    const response = await fetch(url, {
      headers: token === null ? {} : { [TOKEN_HEADER]: token },
      signal: AbortSignal.timeout(timeoutMs),
    })
    if (response.ok) return { data: await response.json() }
    // Tolerate a body that is not JSON, because a proxy may answer with its own error page.
    const { code, message = `The answer has the status ${response.status}.` } = await response
      .json()
      .catch(() => ({}))
    return { failure: { status: response.status, code, message } }
  } catch {
    return { failure: { status: 0, message: 'The node does not answer.' } }
  }
}

/**
 * Calls `load` periodically while the tab is visible. Polling stops after a 401 or 403 response, because nodes write
 * refused requests to their audit log.
 * @param subject identifies the polled data. Polling restarts when this value changes.
 */
export function usePoll<Data>(
  load: (previous: Data | undefined) => Promise<Polled<Data>>,
  periodMs: number,
  subject = '',
): Polled<Data> {
  const [state, setState] = useState<Polled<Data>>({})
  useEffect(() => {
    let data: Data | undefined
    let timer: number | undefined
    const ended = new AbortController()
    const { signal } = ended
    const poll = async (): Promise<void> => {
      if (document.hidden) return document.addEventListener('visibilitychange', start, { once: true, signal })
      const answer = await load(data)
      if (signal.aborted) return
      data = answer.data ?? data
      setState({ ...answer, data })
      if (!isRefusal(answer.failure)) timer = window.setTimeout(start, periodMs)
    }
    const start = (): void => void poll()
    start()
    return () => {
      ended.abort()
      clearTimeout(timer)
    }
  }, [subject])
  return state
}
