/**
 * A test application that runs in its own process. It changes product prices in PostgreSQL, serves cached pages with
 * these prices, and runs a `postgresInvalidator`.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { connect } from '../../src/client/connect.ts'
import { postgresInvalidator } from '../../src/integrations/postgres.ts'
import { serveMethods } from '../harness/remote-process.ts'
import { PATIENT } from '../support/runner/patience.ts'

export interface InvalidatingMethods {
  /** @returns the id of the process */
  start: { params: { nodes: readonly string[]; url: string; products: number }; result: number }
  /** Stops changing prices and reading pages. The invalidator keeps running. */
  rest: { params: null; result: null }
  work: { params: null; result: null }
}

let step: () => Promise<unknown>
let isWorking = false
let loops: Promise<unknown> = Promise.resolve()

async function loop(): Promise<void> {
  // Errors are ignored because the test causes them on purpose. The pause leaves CPU time for the nodes.
  while (isWorking)
    await step()
      .catch(() => {})
      .then(() => sleep(20))
}

serveMethods<InvalidatingMethods>({
  async start({ nodes, url, products }) {
    const pool = new pg.Pool({ connectionString: url }).on('error', () => {})
    const cache = await connect({ connectTimeout: PATIENT.connectTimeout, nodes })
    await postgresInvalidator(cache, { pool, onError: () => {} })
    step = async () => {
      const id = Math.floor(Math.random() * products)
      if (Math.random() < 0.3) return pool.query('update products set cents = cents + 1 where id = $1', [id])
      const load = async (): Promise<number> =>
        (await pool.query('select cents from products where id = $1', [id])).rows[0].cents
      return cache.getOrSet(`page:${id}`, load, { ttl: '1d', tags: [`product:${id}`] })
    }
    return process.pid
  },
  async work() {
    isWorking = true
    loops = Promise.all([loop(), loop(), loop()])
    return null
  },
  async rest() {
    isWorking = false
    await loops
    return null
  },
})
