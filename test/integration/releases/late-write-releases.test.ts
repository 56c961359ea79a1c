/** Tests, on real sockets, that the nodes of every release close a stream when a client repeats its HELLO. */

import { once } from 'node:events'
import { createServer, connect as dial, type Socket } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { buildRelease, hasCommit, RELEASES } from '../../harness/earlier-release.ts'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { primaryOf } from '../../harness/primary-of.ts'
import { PATIENT, until } from '../../support/runner/patience.ts'

const FIRST_PORT = 26_160
const BALANCER_PORT = FIRST_PORT + 3

it.for(Object.values(RELEASES))(
  'a late write undoes no later one on nodes of %s',
  async (release, { skip }) => {
    skip(!hasCommit(release))
    await using nodes = await startNodeProcesses(
      FIRST_PORT,
      2,
      { replication: { factor: 2, partitions: 8 } },
      { build: buildRelease(release) },
    )
    const pairs: { near: Socket; far: Socket; delayed?: Buffer[] }[] = []
    let port = FIRST_PORT
    const balancer = createServer({ noDelay: true }, (near) => {
      const pair: (typeof pairs)[number] = { near, far: dial({ port, host: '127.0.0.1', noDelay: true }) }
      near.on('data', (data) => pair.delayed?.push(data) ?? pair.far.write(data)).on('error', () => {})
      pair.far
        .on('data', (data) => near.write(data))
        .on('error', () => {})
        .on('close', () => near.destroy())
      pairs.push(pair)
    })
    onTestFinished(() => void balancer.close())
    await once(balancer.listen(BALANCER_PORT, '127.0.0.1'), 'listening')
    await using cache = await connect({ ...PATIENT, nodes: [`127.0.0.1:${BALANCER_PORT}`] })
    const key = [...'abcdefghijkl'].find((one) => primaryOf(cache, one) === nodes.nodes[0]?.id) as string
    await cache.set(key, 'first')

    const pair = pairs.at(-1) as (typeof pairs)[number]
    pair.delayed = []
    port++
    await cache.set(key, 'old', { timeout: 200 }).catch(() => {})
    pair.near.destroy()
    await cache.set(key, 'new')
    pair.far.end(Buffer.concat(pair.delayed))
    await until(() => pair.far.destroyed)
    expect(await cache.get(key)).toBe('new')
  },
)
