/** Tests when an application's process exits by itself, and when an open cache keeps the process alive. */

import { execFile } from 'node:child_process'
import { afterEach, describe, expect, it } from 'vitest'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { PATIENT, WAIT_MS_MAX } from '../../support/runner/patience.ts'

const PORT = 17_620
const INDEX = new URL('../../../dist/lib/index.js', import.meta.url).href

/**
 * Code that prints 'alive' and closes the cache after 300 ms. Its timer is unreferenced, so it fires only if the cache
 * keeps the process alive.
 */
const PRINT_IF_ALIVE = "setTimeout(() => { console.log('alive'); void end() }, 300).unref()"

interface Ended {
  readonly code: number
  readonly lines: readonly string[]
}

/** Runs the code as a module in a new process, and returns the exit code and the output lines. */
function run(body: string): Promise<Ended> {
  const code = `import { connect } from ${JSON.stringify(INDEX)}\n${body}`
  return new Promise((resolve, reject) => {
    const args = ['--input-type=module', '--eval', code]
    execFile(process.execPath, args, { timeout: WAIT_MS_MAX }, (error, stdout, stderr) => {
      if (error !== null && typeof error.code !== 'number') reject(error)
      else if (stderr !== '') reject(new Error(stderr))
      else resolve({ code: Number(error?.code ?? 0), lines: stdout.trimEnd().split('\n') })
    })
  })
}

describe('an embedded cache without a socket', () => {
  it('lets the process end once its calls have ended', async () => {
    const { code, lines } = await run(`
      const cache = await connect({ embedded: true, ...${JSON.stringify(PATIENT)} })
      await cache.set('k', 'value', { ttl: '1h' })
      console.log(await cache.get('k'))
      setTimeout(() => process.exit(3), 60_000).unref()`)
    expect({ code, lines }).toEqual({ code: 0, lines: ['value'] })
  })

  it('keeps the process alive while calls are pending, however long they take', async () => {
    const { code, lines } = await run(`
      const cache = await connect({ embedded: true, ...${JSON.stringify(PATIENT)} })
      const large = Buffer.alloc(8 * 1024 * 1024)
      void Promise.all(Array.from({ length: 8 }, (_, i) => cache.set('large' + i, large, { timeout: '30s' })))
        .then(() => cache.keys())
        .then((keys) => console.log(keys.length))`)
    expect({ code, lines }).toEqual({ code: 0, lines: ['8'] })
  })
})

describe('a cache that uses the network', () => {
  let cluster: NodeCluster | undefined
  afterEach(async () => {
    await cluster?.close()
    cluster = undefined
  })

  it('a connected client keeps the process alive until close() is called', async () => {
    cluster = await startNodeCluster(PORT, 1)
    const { code, lines } = await run(`
      const cache = await connect({ nodes: ${JSON.stringify(cluster.addresses)}, connectTimeout: '60s' })
      const end = () => cache.close()
      ${PRINT_IF_ALIVE}`)
    expect({ code, lines }).toEqual({ code: 0, lines: ['alive'] })
  })

  it('a client keeps the process alive even before it has reached its cluster', async () => {
    const { code, lines } = await run(`
      const cache = await connect({ nodes: ['127.0.0.1:${PORT + 1}'], lazy: true, ...${JSON.stringify(PATIENT)} })
      const end = () => { console.log(cache.status); return cache.close() }
      ${PRINT_IF_ALIVE}`)
    expect({ code, lines }).toEqual({ code: 0, lines: ['alive', 'connecting'] })
  })

  it('an embedded cluster member keeps the process alive until close() is called', async () => {
    cluster = await startNodeCluster(PORT, 1)
    const { code, lines } = await run(`
      const embedded = { join: ${JSON.stringify(cluster.addresses)}, address: '127.0.0.1:${PORT + 2}' }
      const cache = await connect({ embedded, connectTimeout: '30s' })
      const end = () => cache.close()
      ${PRINT_IF_ALIVE}`)
    expect({ code, lines }).toEqual({ code: 0, lines: ['alive'] })
  })
})
