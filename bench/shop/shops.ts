/** Runs the two processes of the shop on a new database. */

import { join } from 'node:path'
import { SqliteDatabase } from '../../examples/shop/sqlite-database.ts'
import { accepts } from '../../test/harness/processes.ts'
import { THIS_BUILD } from '../peers/build.ts'
import { ServerProcess } from '../peers/servers/process.ts'

export type Subject = 'ringcache' | 'bentocache' | 'bentocache-replicated'

export interface Counts {
  readonly queries: number
  /** The number of pages that were rendered because of a cache miss. */
  readonly renders: number
}

export class Shops implements AsyncDisposable {
  readonly ports: readonly number[]
  readonly #program: string
  readonly #processes: ServerProcess[] = []

  /** @param build the checkout that provides the shop's code and the ringcache client */
  constructor(ports: readonly number[], build: string = THIS_BUILD) {
    this.ports = ports
    this.#program = join(build, 'bench/shop/shop-process.ts')
  }

  get pids(): number[] {
    return this.#processes.map(({ pid }) => pid)
  }

  async start(
    subject: Subject,
    serverPorts: readonly number[],
    products: number,
    folder: string,
  ): Promise<void> {
    const file = join(folder, `${subject}.db`)
    new SqliteDatabase(file, products).close()
    for (const port of this.ports) {
      const args = [this.#program, subject, port, file, ...serverPorts].map(String)
      const shop = new ServerProcess(process.execPath, () => args, { NODE_ENV: 'production' })
      this.#processes.push(shop)
      await shop.waitFor('listening', () => accepts(port))
    }
  }

  /** Returns the queries and renders since startup, summed over both shop processes. */
  async counts(): Promise<Counts> {
    const sum = { queries: 0, renders: 0 }
    for (const port of this.ports) {
      const { queries, renders } = (await (await fetch(`http://127.0.0.1:${port}/counts`)).json()) as Counts
      sum.queries += queries
      sum.renders += renders
    }
    return sum
  }

  /**
   * Prints the last output of the shop processes, and then stops them. The output shows the cause of any HTTP 500
   * response.
   */
  async [Symbol.asyncDispose](): Promise<void> {
    for (const { output } of this.#processes) if (output !== '') console.error(output.slice(-2000))
    await Promise.all(this.#processes.splice(0).map((shop) => shop.stop()))
  }
}
