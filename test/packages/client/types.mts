/** This file compiles only if each package accepts the types of the other. */

import * as whole from 'ringcache'
import { createTestCluster } from 'ringcache/testing'
import * as wholeWarming from 'ringcache/warming'
import * as client from 'ringcache-client'
import { postgresStore } from 'ringcache-client/postgres'
import { Warmer } from 'ringcache-client/warming'

const cluster = await createTestCluster()
const simulated: client.Cache = await cluster.connect()
const embedded: client.Cache<number> = await whole.connect<number>({ embedded: true })
const options: whole.ConnectOptions = { nodes: ['127.0.0.1:7401'] } satisfies client.ConnectOptions
const remote: whole.Cache<number> = await client.connect<number>(options)

export const warmers = [new Warmer(await cluster.connect()), new wholeWarming.Warmer(simulated)]
export const metrics: whole.ClientMetrics = client.clientMetrics(remote)
export const error: whole.CacheError = new client.CacheError('TIMEOUT', 'late')
export const stored = remote.region('rows', {
  store: postgresStore<number>({ url: 'postgres://localhost', table: 'rows' }),
})
// @ts-expect-error The type of the values still counts.
export const wrong: whole.Cache<string> = embedded
