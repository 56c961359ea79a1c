/** Tests clients that reach the cluster only through a real HAProxy. */

import { spawnSync } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it, onTestFinished } from 'vitest'
import { connectAdmin } from '../../src/admin/connect.ts'
import { connect } from '../../src/client/connect.ts'
import { HiddenNodes } from '../harness/network/hidden-nodes.ts'
import { serving } from '../harness/node-processes.ts'
import { Recorded, THIS_BUILD } from '../harness/processes.ts'
import { PATIENT } from '../support/runner/patience.ts'

const FIRST_PORT = 26_170
const ADDRESS = `127.0.0.1:${FIRST_PORT + 10}`
const ENV = { PATH: `${process.env['PATH']}:/usr/sbin` }
const PAGE = readFileSync(join(THIS_BUILD, 'docs/reference/deployment.md'), 'utf8')
const DOCUMENTED = /```haproxy\n(.*?)```/s.exec(PAGE)?.[1] ?? ''
const httpPort = (index: number): number => FIRST_PORT + 7 + index

describe.skipIf(spawnSync('haproxy', ['-v'], { env: ENV }).status !== 0)('behind HAProxy', () => {
  it.for([
    ['the documented settings', DOCUMENTED],
    [
      'its default retries and checks',
      DOCUMENTED.replace(/^ +(option redispatch|retries|default-server).*\n/gm, ''),
    ],
  ] as const)(
    'with %s, nine clients see no failed call in three rolling restarts',
    { timeout: 600_000 },
    async ([, settings]) => {
      await using nodes = new HiddenNodes(FIRST_PORT)
      const { listenAddresses } = nodes
      nodes.configure({
        nodes: nodes.nodes.map(({ id, address }, i) => ({
          id,
          address,
          listen: listenAddresses[i],
          http: `127.0.0.1:${httpPort(i)}`,
        })),
      })
      for (const { id } of nodes.nodes) nodes.start(id)
      await serving(listenAddresses, {})
      const file = join(nodes.folder, 'haproxy.cfg')
      writeFileSync(
        file,
        settings
          .replace(/bind .*/, `bind ${ADDRESS}`)
          .replace(
            /cache-(\d)\S* check port \d+/g,
            (_, n) => `${listenAddresses[n - 1]} check port ${httpPort(n - 1)}`,
          ),
      )
      const haproxy = new Recorded('haproxy', ['-db', '-f', file], { env: ENV })
      onTestFinished(async () => void (await haproxy.end('SIGKILL')))
      await serving([ADDRESS], {})

      const errors: string[] = []
      let isOver = false
      const clients = Array.from({ length: 9 }, async (_, client) => {
        await using cache = await connect({ nodes: [ADDRESS], connectTimeout: PATIENT.connectTimeout })
        const keys = Array.from({ length: 12 }, (_, i) => `${client}:${i}`)
        for (let round = 1; !isOver; round++) {
          const counts = await Promise.all(
            keys.map((key) => cache.increment(key).catch((error) => error.message)),
          )
          errors.push(...counts.filter((count) => count !== round))
          await sleep(100)
        }
      })
      await using admin = await connectAdmin({ ...PATIENT, nodes: listenAddresses })
      for (const { id } of [...nodes.nodes, ...nodes.nodes, ...nodes.nodes]) {
        await admin.checkSafe({ wait: true })
        // By default, HAProxy needs two checks of 2 s each to use a node again.
        await sleep(4000)
        await nodes.stop(id)
        nodes.start(id)
      }
      await admin.checkSafe({ wait: true })
      isOver = true
      await Promise.all(clients)
      expect(errors.slice(0, 5)).toEqual([])
    },
  )

  it('with the documented settings, a client finds a node that returns at a new address', {
    timeout: 120_000,
  }, async () => {
    let host = [127, 0, 0, 2]
    await using dns = createSocket('udp4').bind(FIRST_PORT + 11, '127.0.0.1')
    dns.on('message', (query, from) => dns.send(answerTo(query, host), from.port, from.address))
    await using nodes = new HiddenNodes(FIRST_PORT)
    const { id, address } = nodes.nodes[0] as { id: string; address: string }
    const file = join(nodes.folder, 'haproxy.cfg')
    writeFileSync(
      file,
      DOCUMENTED.replace(/bind .*/, `bind ${ADDRESS}`)
        .replace('parse-resolv-conf', `nameserver test 127.0.0.1:${FIRST_PORT + 11}`)
        .replace('libc,', '')
        .replace(/^ +server node[23].*\n/gm, '')
        .replace(/:7401 check port \d+/, `:${FIRST_PORT + 12} check port ${httpPort(0)}`),
    )
    const haproxy = new Recorded('haproxy', ['-db', '-f', file], { env: ENV })
    onTestFinished(async () => void (await haproxy.end('SIGKILL')))
    for (host of [host, [127, 0, 0, 3]]) {
      const ip = host.join('.')
      nodes.configure({
        nodes: [{ id, address, listen: `${ip}:${FIRST_PORT + 12}`, http: `${ip}:${httpPort(0)}` }],
      })
      nodes.start(id)
      await serving([ADDRESS], {})
      await using cache = await connect({ ...PATIENT, nodes: [ADDRESS] })
      expect(await cache.increment(ip)).toBe(1)
      await nodes.stop(id)
    }
  })
})

/** Answers a DNS query for an IPv4 address with `host`, and any other query with no record (RFC 1035). */
function answerTo(query: Buffer, host: readonly number[]): Buffer {
  const end = query.indexOf(0, 12) + 5
  const isA = query.readUInt16BE(end - 4) === 1
  return Buffer.from([
    ...query.subarray(0, 2),
    ...[0x81, 0x80, 0, 1, 0, Number(isA), 0, 0, 0, 0],
    ...query.subarray(12, end),
    ...(isA ? [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, ...host] : []),
  ])
}
