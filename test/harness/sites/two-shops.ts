/** Runs examples/shop in each of two sites, in the same way as `npm run shop`. The two shops share one database. */

import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parse } from 'yaml'
import { type Launched, THIS_BUILD } from '../processes.ts'
import { launchShop, urlOfShop } from '../shop-process.ts'
import { SITE_NAMES, type SiteName, TwoSites, type TwoSitesOptions } from './two-sites.ts'

export interface TwoShops extends AsyncDisposable {
  readonly sites: TwoSites
  /**
   * Requests a page from a site's shop, as a POST if `form` is given. Each site has one customer, whose cookie is kept
   * between requests.
   */
  visit(site: SiteName, path: string, form?: string): Promise<string>
  /** Returns the price in cents that the product's page shows in a site. */
  price(site: SiteName, product: number): Promise<number>
}

export async function startTwoShops(
  options: Pick<TwoSitesOptions, 'firstPort' | 'nodes' | 'delayMs'>,
): Promise<TwoShops> {
  const { regions } = parse(readFileSync(join(THIS_BUILD, 'examples/shop/cluster.yaml'), 'utf8'))
  const setup = () => ({ config: { regions } })
  const sites = await TwoSites.start({ ...options, region: 'pages', mode: 'invalidate', setup })
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-shops-'))
  const launched: Launched[] = []
  const dispose = async (): Promise<void> => {
    await Promise.all(launched.map((shop) => shop.end('SIGKILL')))
    await sites[Symbol.asyncDispose]()
    rmSync(folder, { recursive: true, force: true })
  }

  const shops = { eu: { url: '', cookie: '' }, us: { url: '', cookie: '' } }
  const start = async (site: SiteName): Promise<void> => {
    const shop = launchShop(join(folder, 'shop.db'), sites[site].addresses, {
      env: { SHOP_SITE: site, SHOP_LOCKS: sites.eu.addresses.join() },
      through: (command, args) => sites.launch(site, command, args),
    })
    launched.push(shop)
    shops[site].url = await urlOfShop(shop)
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
