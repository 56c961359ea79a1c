/**
 * Defines the rows that the store tests write, and opens the client and the stores. Their code is loaded from `dist`,
 * so that the tests run the same code that users install.
 */

import { fileURLToPath } from 'node:url'
import type { connect } from '../../../src/index.ts'
import type { cassandraStore } from '../../../src/integrations/cassandra.ts'
import type { PostgresStore, postgresStore } from '../../../src/integrations/postgres.ts'
import type { CassandraAccess } from '../databases/cassandra-server.ts'
import { fromDist } from '../dist.ts'

export type DatabaseAccess = { readonly url: string } | CassandraAccess

export interface Row {
  /** The time at which the write of this row began. */
  readonly startMs: number
  readonly text: string
}

const BUILD = fileURLToPath(new URL('../../..', import.meta.url))
/** Filler text that brings a row to about 100 bytes. */
const TEXT = 'lorem ipsum '.repeat(5)

export function keyOf(number: number): string {
  return `user:${number}`
}

export function rowOf(startMs: number): Row {
  return { startMs, text: TEXT }
}

export async function openTable(access: DatabaseAccess, table: string): Promise<PostgresStore<Row>> {
  if ('url' in access) {
    const built = await fromDist<{ postgresStore: typeof postgresStore }>(BUILD, 'integrations/postgres.js')
    return built.postgresStore({ ...access, table })
  }
  const built = await fromDist<{ cassandraStore: typeof cassandraStore }>(BUILD, 'integrations/cassandra.js')
  return built.cassandraStore({ ...access, table })
}

/** Connects a client whose timeouts are long enough for calls to survive a failover. */
export async function openClient(nodes: readonly string[]): ReturnType<typeof connect<Row>> {
  const built = await fromDist<{ connect: typeof connect }>(BUILD, 'index.js')
  return built.connect<Row>({ nodes, timeout: '30s', connectTimeout: '60s' })
}
