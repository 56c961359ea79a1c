/** Tests clients that reach a node through a real nginx, which is configured as in docs/reference/deployment.md. */

import { spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { connectAdmin } from '../../src/admin/connect.ts'
import { connect } from '../../src/client/connect.ts'
import { Recorded, THIS_BUILD } from '../harness/processes.ts'
import { startNodeCluster } from '../support/clusters/node-cluster.ts'
import { forgetfulPort } from '../support/protocol/forgetful-port.ts'
import { PATIENT, until } from '../support/runner/patience.ts'
import { folderForSuite } from '../support/runner/temporary-folder.ts'

const FIRST_PORT = 25_470
const ENV = { PATH: `${process.env['PATH']}:/usr/sbin` }
const PAGE = readFileSync(join(THIS_BUILD, 'docs/reference/deployment.md'), 'utf8')
const SETTINGS = /### Behind nginx\n.*?```nginx\n(.*?)```/s.exec(PAGE)?.[1] ?? ''

const local = (port: number): string => `127.0.0.1:${port}`

describe.skipIf(spawnSync('nginx', ['-v'], { env: ENV }).status !== 0).concurrent('behind nginx', () => {
  const folder = folderForSuite()
  let nextPort = FIRST_PORT

  /**
   * Starts a node that clients can reach only through nginx. The relay `before` sits between the clients and nginx, and
   * the relay `behind` sits between nginx and the node.
   */
  async function proxiedNode() {
    const [front, proxy, back, node] = [nextPort++, nextPort++, nextPort++, nextPort++]
    const file = join(folder, `${proxy}.conf`)
    const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi']
    writeFileSync(
      file,
      `daemon off; pid ${proxy}.pid; error_log stderr notice; events {}
       http {
         access_log off; ${temporary.map((name) => `${name}_temp_path ${name};`).join(' ')}
         ${SETTINGS.replace('127.0.0.1:8401', local(proxy)).replace('127.0.0.1:7401', local(back))}
       }`,
    )
    // Stop nginx with SIGTERM, because its worker processes would survive a SIGKILL of the master process.
    const nginx = new Recorded('nginx', ['-p', folder, '-e', 'stderr', '-c', file], {
      env: ENV,
      killSignal: 'SIGTERM',
    })
    await nginx.printed(/start worker process \d+/)
    const [before, behind] = [await forgetfulPort(front, proxy), await forgetfulPort(back, node)]
    const cluster = await startNodeCluster(node, 1, {
      nodes: [{ id: 'node1', address: local(front), listen: local(node), dataDir: 'none' }],
    })
    return {
      options: { ...PATIENT, nodes: [local(front)] },
      before,
      behind,
      async reload(): Promise<void> {
        nginx.child.kill('SIGHUP')
        await nginx.printed(/gracefully shutting down/)
      },
      async [Symbol.asyncDispose](): Promise<void> {
        before[Symbol.dispose]()
        behind[Symbol.dispose]()
        await Promise.all([cluster.close(), nginx.end('SIGTERM')])
      },
    }
  }

  it('calls, large values and the admin client work', async () => {
    await using node = await proxiedNode()
    await using cache = await connect(node.options)
    await using admin = await connectAdmin(node.options)
    const value = randomBytes(3_000_000)
    await cache.set('large', value)
    expect(await cache.get('large')).toEqual(value)
    expect((await admin.getClients()).map(({ path }) => path)).toEqual(['http2'])
  })

  it.for([
    ['between nginx and the node', 'behind'],
    ['to an nginx that was reloaded', 'before'],
  ] as const)('a subscriber reconnects if the connection %s is silently dropped', async ([, place]) => {
    await using node = await proxiedNode()
    await using subscriber = await connect(node.options)
    let received = 0
    await subscriber.subscribe('news', () => void received++)
    if (place === 'before') await node.reload()
    node[place].forget()
    await using publisher = await connect(node.options)
    await until(() => publisher.publish('news', 1).then(() => received > 0), 250)
  })

  it('the node removes the subscription of a vanished client, but keeps the subscription of an idle client', async () => {
    await using node = await proxiedNode()
    const gone = await connect(node.options)
    await gone.subscribe('news', () => {})
    node.before.forget()
    await gone.close()
    await using idle = await connect(node.options)
    await idle.subscribe('rare', () => {})
    await using publisher = await connect(node.options)
    expect(await publisher.publish('news', 1)).toBe(1)
    await until(async () => (await publisher.publish('news', 1)) === 0, 250)
    expect(await publisher.publish('rare', 1)).toBe(1)
  })
})
