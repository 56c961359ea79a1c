/** Composes the admin API from the parts that modules register. */

import { CacheError } from '../../kernel/errors.ts'
import { ADMIN_METHODS, type AdminApi } from '../../wire/admin.ts'

export class AdminRouter {
  readonly #parts: Partial<AdminApi>[] = []
  /** Checks no permissions. A call that no part implements fails with UNSUPPORTED. */
  readonly api: AdminApi = Object.fromEntries(
    ADMIN_METHODS.map((method) => [method, (request: never) => this.#call(method, request)]),
    // `fromEntries` loses the names, which are those of AdminApi.
  ) as unknown as AdminApi

  register(part: Partial<AdminApi>): void {
    this.#parts.push(part)
  }

  async #call(method: keyof AdminApi, request: never): Promise<object> {
    const reply = this.#parts.find((part) => method in part)?.[method]?.(request)
    if (reply === undefined) throw new CacheError('UNSUPPORTED', `this node does not implement ${method}`)
    return reply
  }
}
