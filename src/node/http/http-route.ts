/** What a module adds to the HTTP port with `ProcessContext.serveHttp`. Routes answer GET and HEAD. */

import type { Caller } from '../../security/audited-admin.ts'
import type { HttpReply } from '../../wire/services/http.ts'

/** A CacheError that `answer` throws becomes an HTTP error status, with `{ code, message }` in JSON. */
export type HttpRoute = { readonly path: string } & (
  | {
      /**
       * `probe`: nothing is checked, so the answer must reveal nothing. `page`: TLS and the Host header are checked,
       * but no credentials. It is for static files.
       */
      readonly access: 'probe' | 'page'
      answer(): HttpReply | Promise<HttpReply>
    }
  | {
      /** The caller also needs credentials, and the permission `monitor`. */
      readonly access: 'monitor'
      answer(query: URLSearchParams, caller: Caller): HttpReply | Promise<HttpReply>
    }
)

export function jsonReply(value: unknown): HttpReply {
  return { type: 'application/json; charset=utf-8', body: JSON.stringify(value) }
}
