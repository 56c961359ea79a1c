/** Helpers that call a session store in the same way as express-session does during a request. */

import type { SessionData, Store } from 'express-session'

export type Members = Record<string, unknown>
export type OpenSession = SessionData & Members

/** Calls a method of a store and returns what its callback gets. */
export function call<T = unknown>(
  run: (callback: (error?: unknown, result?: T | null) => void) => void,
): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    run((error, result) => {
      if (error === undefined || error === null) resolve(result ?? undefined)
      else reject(error)
    })
  })
}

/** Loads a session as a request does. Returns undefined if there is none. */
export async function load(store: Store, sid: string): Promise<OpenSession | undefined> {
  const session = await call<SessionData>((callback) => store.load(sid, callback))
  return session as OpenSession | undefined
}

/** Saves a session, as express-session does at the end of a request. */
export async function save(store: Store, sid: string, session: SessionData): Promise<void> {
  await call((callback) => store.set(sid, session, callback))
}

/** Returns the stored properties of a session without its cookie, or undefined if there is no session. */
export async function stored(store: Store, sid: string): Promise<Members | undefined> {
  const data = await call<SessionData>((callback) => store.get(sid, callback))
  if (data === undefined) return undefined
  const { cookie: _, ...members } = data
  return members
}
