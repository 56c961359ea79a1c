/** Runs the example shop on three node processes with HTTP ports, and generates load with simulated customers. */

import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { request } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parse } from 'yaml'
import { type NodeProcesses, startNodeProcesses } from '../node-processes.ts'
import { THIS_BUILD } from '../processes.ts'
import { launchShop, urlOfShop } from '../shop-process.ts'

const CUSTOMERS = 8
const PAUSE_MS = 80

export interface BusyShop extends AsyncDisposable {
  readonly cluster: NodeProcesses
  /** The URL of each node's dashboard, in the order of the nodes. */
  readonly dashboards: readonly string[]
  /** Makes all customers request this product without pausing. Pass undefined to return to normal traffic. */
  rush(product: number | undefined): void
}

/**
 * Starts the cluster, the shop and the simulated customers. The nodes use six ports, starting at `firstPort`.
 * @param more returns additional options for cluster.yaml, given a temporary folder that is removed on disposal
 */
export async function startBusyShop(
  firstPort: number,
  more: (folder: string) => object = () => ({}),
): Promise<BusyShop> {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-shop-'))
  const { name, regions } = parse(readFileSync(join(THIS_BUILD, 'examples/shop/cluster.yaml'), 'utf8'))
  const nodes = ['a', 'b', 'c'].map((zone, i) => ({
    id: `node${i + 1}`,
    address: `127.0.0.1:${firstPort + i}`,
    http: `127.0.0.1:${firstPort + 3 + i}`,
    zone,
  }))
  const cluster = await startNodeProcesses(firstPort, 3, {
    name,
    regions,
    nodes,
    log: { level: 'error' },
    ...more(folder),
  })
  // Discard the shop's standard error. Injected faults make requests fail, and the shop would print every failure.
  const shop = launchShop(join(folder, 'shop.db'), cluster.addresses, { stdio: ['ignore', 'pipe', 'ignore'] })
  let rushed: number | undefined
  let isOpen = true
  const close = async (): Promise<void> => {
    isOpen = false
    await shop.end('SIGKILL')
    await cluster[Symbol.asyncDispose]()
    rmSync(folder, { recursive: true, force: true })
  }
  const url = await urlOfShop(shop).catch(async (cause: unknown) => {
    await close()
    throw new Error('the shop did not start: `npm run shop` shows why', { cause })
  })
  const customer = async (): Promise<void> => {
    while (isOpen) {
      const product = rushed ?? Math.ceil(2000 ** Math.random())
      await visit(`${url}products/${product}`)
      if (rushed !== undefined) continue
      if (Math.random() < 0.2) await visit(`${url}cart`, `product=${product}`)
      if (Math.random() < 0.03) await visit(`${url}products/${product}/price`, 'cents=999')
      await sleep(PAUSE_MS * 2 * Math.random())
    }
  }
  for (let i = 0; i < CUSTOMERS; i++) void customer()
  return {
    cluster,
    dashboards: nodes.map(({ http }) => `http://${http}/`),
    rush: (product) => {
      rushed = product
    },
    [Symbol.asyncDispose]: close,
  }
}

/** Sends one request to the shop. Errors are ignored, because the callers inject failures on purpose. */
function visit(url: string, form?: string): Promise<void> {
  const headers = {
    'content-type': 'application/x-www-form-urlencoded',
    'x-forwarded-for': `192.0.2.${Math.ceil(Math.random() * 250)}`,
  }
  return new Promise((resolve) => {
    request(url, { method: form === undefined ? 'GET' : 'POST', headers }, (response) => response.resume())
      .on('error', () => {})
      .on('close', resolve)
      .end(form)
  })
}
