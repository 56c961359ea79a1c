/** examples/shop in each of two sites, started as its command starts it. They share one database. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parse } from 'yaml'
import { SITE_NAMES, type SiteName, TwoSites, type TwoSitesOptions } from './two-sites.ts'

export interface TwoShops extends AsyncDisposable {
  readonly sites: TwoSites
  /** A form makes the request a POST. Each site has one customer, who keeps the cookie. */
  visit(site: SiteName, path: string, form?: string): Promise<string>
  /** In cents, as the product's page shows it. */
  price(site: SiteName, product: number): Promise<number>
}

const ROOT = fileURLToPath(new URL('../../..', import.meta.url))

export async function startTwoShops(
  options: Pick<TwoSitesOptions, 'firstPort' | 'nodes' | 'delayMs'>,
): Promise<TwoShops> {
  const { regions } = parse(readFileSync(join(ROOT, 'examples/shop/cluster.yaml'), 'utf8'))
  const setup = () => ({ config: { regions } })
  const sites = await TwoSites.start({ ...options, region: 'pages', mode: 'invalidate', setup })
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-shops-'))
  const children: ChildProcess[] = []
  const kill = (): void => {
    for (const child of children) child.kill('SIGKILL')
  }
  process.once('exit', kill)
  const dispose = async (): Promise<void> => {
    process.off('exit', kill)
    kill()
    await sites[Symbol.asyncDispose]()
    rmSync(folder, { recursive: true, force: true })
  }

  const shops = { eu: { url: '', cookie: '' }, us: { url: '', cookie: '' } }
  const start = async (site: SiteName): Promise<void> => {
    const main = ['--import', 'tsx', 'examples/shop/main.ts', ...sites[site].addresses]
    const { command, args, env } = sites.launch(site, process.execPath, main)
    const settings = {
      SHOP_SITE: site,
      SHOP_LOCKS: sites.eu.addresses.join(),
      SHOP_DATABASE: join(folder, 'shop.db'),
    }
    const child = spawn(command, args, {
      cwd: ROOT,
      env: { ...process.env, ...env, ...settings, PORT: '0' },
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    children.push(child)
    const [said] = await Promise.race([once(child.stdout, 'data'), once(child, 'exit')])
    shops[site].url = /http:\S+/.exec(String(said))?.[0] ?? ''
    if (shops[site].url === '') throw new Error(`the shop in ${site} did not start`)
  }
  try {
    await Promise.all(SITE_NAMES.map(start))
  } catch (error) {
    await dispose()
    throw error
  }

  const visit: TwoShops['visit'] = async (site, path, form) => {
    const shop = shops[site]
    const response = await fetch(new URL(path, shop.url), {
      ...(form === undefined ? {} : { method: 'POST', body: new URLSearchParams(form) }),
      headers: { cookie: shop.cookie },
      redirect: 'manual',
    })
    shop.cookie = response.headers.get('set-cookie')?.split(';')[0] ?? shop.cookie
    if (response.status >= 400) throw new Error(`${path} in ${site} has the status ${response.status}`)
    return response.text()
  }
  const price: TwoShops['price'] = async (site, product) =>
    Number(/<data value="(\d+)"/.exec(await visit(site, `/products/${product}`))?.[1])
  return { sites, visit, price, [Symbol.asyncDispose]: dispose }
}
