/** Composes the admin API from the parts that modules register. */

import { CacheError } from '../../kernel/errors.ts'
import { ADMIN_METHODS } from '../../security/admin-calls.ts'
import type { CalledAdmin, Caller } from '../../security/audited-admin.ts'
import type { AdminApi } from '../../wire/services/admin.ts'

export class AdminRouter {
  readonly #parts: Partial<CalledAdmin>[] = []
  /**
   * The combined API. It checks no permissions, and passes the caller's identity to the part that implements the
   * method. A method that no part implements fails with UNSUPPORTED.
   */
  readonly api: AdminApi = Object.fromEntries(
    ADMIN_METHODS.map((method) => [
      method,
      (request: never, caller: Caller) => this.#call(method, request, caller),
    ]),
    // The cast restores the method names of AdminApi, which the type of `fromEntries` loses.
  ) as unknown as AdminApi

  register(part: Partial<CalledAdmin>): void {
    this.#parts.push(part)
  }

  async #call(method: keyof AdminApi, request: never, caller: Caller): Promise<object> {
    const reply = this.#parts.find((part) => method in part)?.[method]?.(request, caller)
    if (reply === undefined) throw new CacheError('UNSUPPORTED', `this node does not implement ${method}`)
    return reply
  }
}
