/**
 * Tests the dashboard in Chromium, against node processes and the example shop. Set DASHBOARD_SHOTS to a folder to save
 * screenshots there.
 */

import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import axe from 'axe-core'
import type { Browser, Locator, Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { type Cache, connect } from '../../src/index.ts'
import { CacheNode } from '../../src/node/index.ts'
import { hashOfToken } from '../../src/security/tokens.ts'
import { RELEASE_VERSION } from '../../src/wire/release.ts'
import { type History, STEP_MS } from '../../src/wire/services/dashboard.ts'
import { CHROMIUM, startBrowser } from '../harness/dashboard/browser.ts'
import { type BusyShop, startBusyShop } from '../harness/dashboard/busy-shop.ts'
import { startNodeProcesses } from '../harness/node-processes.ts'
import { untilBalanced } from '../support/clusters/balance.ts'
import { resultOf } from '../support/processes/commands.ts'
import { PATIENT, WAIT_MS_MAX } from '../support/runner/patience.ts'
import { startPasswordProxy } from './password-proxy.ts'

const SHOP_PORT = 21_650
const SECURED_PORT = 21_660
const COUNTED_PORT = SECURED_PORT + 5
const MARKUP = '<img src=x onerror=alert(1)>'
const VIEWS = ['Overview', 'Keys', 'Slow calls', 'Clients', 'Events', 'Backups']
const SHOTS = process.env['DASHBOARD_SHOTS']

let browser: Browser
/**
 * Collects forbidden behaviour of any page: script errors, dialogs, security policy violations, and requests to other
 * origins or with a token in the URL.
 */
const pageViolations: string[] = []

/**
 * Opens the dashboard in a new browser page.
 * @param typed the address to navigate to. Behind a password-protected proxy, this is `url` with the credentials added.
 */
async function open(url: string, typed: string = url): Promise<Page> {
  const page = await browser.newPage({ viewport: { width: 1440, height: 900 } })
  page.setDefaultTimeout(WAIT_MS_MAX)
  page.on('pageerror', (error) => pageViolations.push(error.message))
  page.on('dialog', (dialog) => pageViolations.push(`dialog: ${dialog.message()}`))
  page.on(
    'console',
    (message) =>
      /Content.Security.Policy|Trusted/i.test(message.text()) && pageViolations.push(message.text()),
  )
  page.on(
    'request',
    (request) =>
      (![url, typed].some((own) => request.url().startsWith(own)) || request.url().includes('rct_')) &&
      pageViolations.push(request.url()),
  )
  await page.goto(typed)
  return page
}

const panel = (page: Page, name: string): Locator => page.getByRole('region', { name, exact: true })
const expectPanelText = (page: Page, name: string, text: RegExp | string) =>
  expect.poll(() => panel(page, name).innerText(), { interval: 100 }).toMatch(text)
const openView = (page: Page, name: string) => page.getByRole('link', { name, exact: true }).press('Enter')

/**
 * Checks the page's layout and accessibility in a narrow dark view and a wide light view. When screenshots are enabled,
 * all four combinations are checked.
 */
async function expectAccessible(page: Page, name: string): Promise<void> {
  await page.evaluate(axe.source)
  for (const [width, colorScheme] of [
    [390, 'dark'],
    ...(SHOTS
      ? ([
          [390, 'light'],
          [1440, 'dark'],
        ] as const)
      : []),
    [1440, 'light'],
  ] as const) {
    await page.setViewportSize({ width, height: 900 })
    await page.emulateMedia({ colorScheme })
    await page.locator(`html[data-theme=${colorScheme}]`).waitFor()
    await expect.poll(() => page.evaluate('document.documentElement.scrollWidth')).toBe(width)
    const cutTables =
      "[...document.querySelectorAll('.scrolls')].filter((one) => one.scrollWidth > one.clientWidth)"
    if (width === 390) expect(await page.evaluate(`${cutTables}.map((one) => one.ariaLabel)`)).toEqual([])
    if (SHOTS)
      await page.screenshot({ path: join(SHOTS, `${name}-${width}-${colorScheme}.png`), fullPage: true })
    const { violations } = await page.evaluate<axe.AxeResults>("axe.run({ resultTypes: ['violations'] })")
    const serious = violations.filter(({ impact }) => impact === 'serious' || impact === 'critical')
    expect
      .soft(
        serious.flatMap(({ id, nodes }) =>
          nodes.map(({ html }) => `${name}, ${colorScheme}, ${id}: ${html}`),
        ),
      )
      .toEqual([])
  }
}

describe.skipIf(CHROMIUM === undefined)('the dashboard', () => {
  beforeAll(async () => {
    browser = await startBrowser()
  })
  afterEach(() => expect(pageViolations.splice(0)).toEqual([]))
  afterAll(() => browser.close())

  describe('with the example shop running', () => {
    let shop: BusyShop
    let pages: Cache
    let page: Page
    const command = (...args: string[]) => resultOf(shop.cluster.addresses, ...args)
    const signal = (node: number, name: NodeJS.Signals) => shop.cluster.nodes[node - 1]?.child.kill(name)

    beforeAll(async () => {
      shop = await startBusyShop(SHOP_PORT, (folder) => ({
        backup: { schedule: '0 3 * * *', storage: { type: 'directory', path: join(folder, 'backups') } },
        snapshots: { interval: '10s' },
      }))
      pages = await connect({
        nodes: shop.cluster.addresses,
        region: 'pages',
        name: '<b>feed</b>',
        ...PATIENT,
      })
      await pages.set(
        MARKUP,
        { note: MARKUP, padding: randomBytes(40_000).toString('hex') },
        { tags: ['<i>'] },
      )
      await command('jobs', 'run', 'backup')
      page = await open(shop.dashboards[0] ?? '')
    })
    afterAll(async () => {
      await pages?.close()
      await shop?.[Symbol.asyncDispose]()
    })

    it('shows the ring, the nodes, and the load history from before the page was opened', async () => {
      await expectPanelText(page, 'Ring', /All 1024\s+partitions served/)
      await expectPanelText(page, 'Nodes', /node1\s+Up.*node2\s+Up.*node3\s+Up.*MiB/s)
      await expectPanelText(page, 'Nodes', RELEASE_VERSION)
      await expectPanelText(page, 'Regions', /pages\s+[1-9]/)
      for (const chart of ['Operations', 'Hit ratio', 'Latency', 'Memory'])
        await expectPanelText(page, chart, /pages\s*(0\.\d*)?[1-9]/)
      const other = await fetch(`${shop.dashboards[2]}dashboard/history?region=pages`)
      expect(await other.json()).toMatchObject({
        missing: [],
        steps: expect.arrayContaining([expect.objectContaining({ atMs: expect.any(Number) })]),
      })
    })

    it('shows markup in keys, values and client names as plain text', async () => {
      await openView(page, 'Keys')
      await panel(page, 'Big keys').getByRole('button', { name: MARKUP }).press('Enter')
      await expectPanelText(page, 'Key inspector', `note: '${MARKUP}'`)
      await expectPanelText(page, 'Key inspector', /node\d \(primary\), node\d, node\d.*<i>/s)
      await panel(page, 'Find keys').getByLabel('Region').selectOption('pages')
      await page.getByLabel('Prefix or pattern', { exact: true }).fill('<img')
      await page.keyboard.press('Enter')
      await expectPanelText(page, 'Find keys', `${MARKUP}\n\n1 key on this page`)
      expect(await page.locator('main img').count()).toBe(0)
      await page.getByLabel('Prefix or pattern', { exact: true }).fill('page:*')
      await page.keyboard.press('Enter')
      await expectPanelText(page, 'Find keys', /page:\d+/)
      await expectAccessible(page, 'prefix')
      await openView(page, 'Clients')
      await expectPanelText(page, 'Clients', /<b>feed<\/b>.*?\s\d+ (s|min) ago/)
      expect(await panel(page, 'Clients').textContent()).not.toMatch(/ [dh] ago/)
    })

    it('shows the placement groups', async () => {
      await openView(page, 'Overview')
      await command('group', 'create', 'pair', '--nodes', 'node1,node3', '--partitions', '8')
      await expectPanelText(
        page,
        'Placement groups',
        /default\s+3\s+1024\s+all\s.*pages.*pair\s+2\s+8\s+node1, node3/s,
      )
    })

    it('warns about a hot key and shows its name', async () => {
      await openView(page, 'Overview')
      shop.rush(7)
      try {
        await expectPanelText(page, 'Health', /Hot key: page:7 in region pages.*ringcache key hot/s)
        await openView(page, 'Keys')
        await expectPanelText(page, 'Hot keys', 'page:7')
      } finally {
        shop.rush(undefined)
      }
    })

    it('warns about a value of 10 MiB', async () => {
      await openView(page, 'Overview')
      await pages.set('catalogue', randomBytes(10 * 2 ** 20))
      await expectPanelText(
        page,
        'Health',
        /Big value: catalogue in region pages has 10 MiB.*ringcache key delete catalogue --region pages/s,
      )
    })

    it('names a stalled node, even after the stall has ended', async () => {
      signal(2, 'SIGSTOP')
      try {
        await expectPanelText(page, 'Health', 'node2 is stalled')
        const second = await open(shop.dashboards[2] ?? '')
        await expectPanelText(second, 'Health', 'node2 is stalled')
        await second.close()
      } finally {
        signal(2, 'SIGCONT')
      }
      await expectPanelText(page, 'Health', /node2 stalled for [\d.]+ s/)
      expect(await panel(page, 'Health').textContent()).not.toContain('node drain')
    })

    it('fills every view with data, and passes the layout and accessibility checks', async () => {
      const panels: Record<string, Record<string, RegExp>> = {
        Overview: { Operations: /pages/, 'What more memory would buy': /pages\s+Half.*Four times.*memory/s },
        Keys: { 'Big keys': /catalogue\s+10 MiB/ },
        'Slow calls': { 'Slow calls': /\d m?s\s.*node\d/ },
        Clients: { Clients: /127\.0\.0\.1:\d+/ },
        Events: { Events: /node\.started/ },
        Backups: {
          Backups: /backup-\S+\s+complete/,
          Snapshots: /node1/,
          'Scheduled jobs': /0 3 \* \* \*/,
          'Recent runs': /done/,
        },
      }
      for (const view of VIEWS) {
        await openView(page, view)
        for (const [name, text] of Object.entries(panels[view] ?? {})) await expectPanelText(page, name, text)
        await expectAccessible(page, view)
      }
    })

    it('draws the planned partition moves during a rebalance', async () => {
      await openView(page, 'Overview')
      await expectPanelText(page, 'Nodes', /node2\s+Up/)
      await command('cluster', 'pause')
      await command('node', 'drain', 'node2', '--force')
      await expectPanelText(page, 'Ring', /paused.*node2 → node[13]: \d+/s)
      expect(await page.locator('.move').count()).toBeGreaterThan(0)
      if (SHOTS) await page.screenshot({ path: join(SHOTS, 'moves.png') })
    })

    it('reports a killed node as down', async () => {
      await expectPanelText(page, 'Nodes', /node3\s+Up/)
      await shop.cluster.kill('node3')
      await page.getByRole('heading', { name: 'node3 is down' }).waitFor()
      await expectPanelText(page, 'Health', 'ringcache start --node node3')
      if (SHOTS) await page.screenshot({ path: join(SHOTS, 'down.png') })
    })

    it('shows "Critical" if most nodes are down, and "Unknown" if its own node is down', async () => {
      await shop.cluster.kill('node2')
      await expectPanelText(
        page,
        'Health',
        /^node1 reaches no majority of the 3 voters.*node2, node3 are down/s,
      )
      expect(await page.getByRole('status').textContent()).toBe('Critical')
      await expectAccessible(page, 'majority')
      await shop.cluster.kill('node1')
      await expectPanelText(page, 'Health', /^node1 does not answer/)
      expect(await page.getByRole('status').textContent()).toBe('Unknown')
      if (SHOTS) await page.screenshot({ path: join(SHOTS, 'unanswered.png') })
    })
  })

  it('shows correct call counts and partition availability while one node is down', async () => {
    const nodes = [0, 1, 2].map((i) => ({
      id: `node${i + 1}`,
      address: `127.0.0.1:${COUNTED_PORT + i}`,
      ...(i === 0 && { http: `127.0.0.1:${COUNTED_PORT + 3}` }),
    }))
    await using cluster = await startNodeProcesses(COUNTED_PORT, 3, {
      nodes,
      replication: { partitions: 32 },
      regions: { counted: {}, strict: { minInSync: 3 } },
    })
    const url = `http://127.0.0.1:${COUNTED_PORT + 3}/`
    const json = async <Reply>(path: string) =>
      (await (await fetch(`${url}dashboard/${path}`)).json()) as Reply
    await untilBalanced(cluster.addresses)
    await cluster.kill('node3')
    const page = await open(url)
    await expectPanelText(page, 'Health', /node3 is down\s+The other nodes serve every partition/)
    await expectPanelText(page, 'Ring', /All 32\s+partitions served.*the 32 that lack a copy/s)

    await using cache = await connect({ nodes: cluster.addresses, region: 'counted', ...PATIENT })
    const keys = Array.from({ length: 500 }, (_, i) => `k${i}`)
    await cache.mset(keys.slice(0, 400).map((key) => [key, 1] as const))
    await cache.mget(keys)
    const strict = cache.region('strict')
    await Promise.allSettled(keys.slice(0, 100).map((key) => strict.set(key, 1, { timeout: '3s' })))
    const counted = async (region: string) => {
      const { steps } = await json<History>(`history?region=${region}`)
      return (['hits', 'misses', 'writes', 'errors'] as const).map(
        (field) => (steps.reduce((sum, { loads }) => sum + (loads[0]?.[field] ?? 0), 0) * STEP_MS) / 1000,
      )
    }
    // Compare approximately, because a sampling interval that ends late yields lower rates.
    const about = (...counts: number[]) =>
      counts.map((count) => expect.closeTo(count, -Math.log10(count / 2 || 1)))
    await expect.poll(() => counted('counted')).toEqual(about(400, 100, 400, 0))
    await expect.poll(() => counted('strict')).toEqual(about(0, 0, 0, 100))
    await expectPanelText(page, 'Regions', /counted\s(\S+\s+){6,8}400\s/)

    const refusals = setInterval(() => void strict.set('k', 1, { timeout: '1s' }).catch(() => {}), 100)
    try {
      await expectPanelText(page, 'Health', '100% of the calls in region strict fail')
      await expectPanelText(page, 'Regions', /strict\s+0\s+100%/)
      if (SHOTS) await page.screenshot({ path: join(SHOTS, 'errors.png'), fullPage: true })
    } finally {
      clearInterval(refusals)
    }
    await page.close()
  })

  it('asks for a token behind a password-protected proxy, and shows only the keys that the token may read', async () => {
    const tokenOf = (role: string): string => `rct_${role.padEnd(43, 'x')}`
    const nodes = [0, 1, 2].map((i) => ({
      id: `node${i + 1}`,
      address: `127.0.0.1:${SECURED_PORT + i}`,
      dataDir: 'none',
    }))
    const config = {
      name: 'secured',
      // Give only the first node an HTTP port. Its dashboard must also show the nodes that have no HTTP port.
      nodes: nodes.map((node, i) => (i === 0 ? { ...node, http: `127.0.0.1:${SECURED_PORT + 3}` } : node)),
      log: { level: 'error' },
      auth: {
        secret: 'a secret of the nodes of this test cluster',
        tokens: ['admin', 'support', 'web'].map((name) => ({
          name,
          hash: hashOfToken(tokenOf(name)),
          roles: [name],
        })),
      },
      access: [
        { permissions: ['monitor'], roles: ['support'] },
        { pattern: 'public:*', permissions: ['read'], roles: ['support', 'web'] },
      ],
    }
    const running = await Promise.all(nodes.map(({ id }) => CacheNode.start({ config, nodeId: id })))
    try {
      await Promise.all(running.map((node) => node.whenServing(WAIT_MS_MAX)))
      await using cache = await connect({
        nodes: nodes.map(({ address }) => address),
        auth: { token: tokenOf('admin') },
        ...PATIENT,
      })
      for (let i = 0; i < 6; i++)
        await cache.mset([
          [`public:${i}`, 'for all'],
          [`secret:${i}`, 'for few'],
        ])
      const url = `http://127.0.0.1:${SECURED_PORT + 3}/`
      const bigKeys = async (role: string) =>
        (await fetch(`${url}dashboard/big`, { headers: { authorization: `Bearer ${tokenOf(role)}` } })).text()
      expect((await fetch(`${url}dashboard/overview`)).status).toBe(401)

      using proxy = await startPasswordProxy(SECURED_PORT + 4, SECURED_PORT + 3)
      const page = await open(proxy.url, proxy.urlWithPassword)
      const signIn = async (role: string): Promise<void> => {
        await page.getByLabel('Token', { exact: true }).fill(tokenOf(role))
        await page.keyboard.press('Enter')
      }
      await expectPanelText(page, 'This cluster needs a token', 'monitor')
      await expectAccessible(page, 'sign-in')
      await signIn('web')
      await expectPanelText(page, 'This cluster needs a token', 'this caller has the roles web')
      await signIn('support')
      await expectPanelText(page, 'Nodes', /node3\s+Up.*MiB/s)
      await openView(page, 'Keys')
      await expectPanelText(page, 'Big keys', 'public:5')
      await expectPanelText(page, 'Big keys', 'hidden')
      // The node caches dashboard responses, but must not serve one role's cached response to another role.
      await expect.poll(() => bigKeys('admin')).toContain('secret:5')
      expect(await bigKeys('support')).not.toContain('secret:')
      await page.getByRole('button', { name: 'List' }).click()
      await expectPanelText(page, 'Find keys', /(public:\d\s+){6}6 keys on this page/)
      const inspect = async (key: string): Promise<void> => {
        await page.getByLabel('Key', { exact: true }).fill(key)
        await page.keyboard.press('Enter')
      }
      await inspect('public:1')
      await expectPanelText(page, 'Key inspector', 'for all')
      await inspect('secret:1')
      await expectPanelText(page, 'Key inspector', 'needs one of the roles admin')
      await page.getByRole('button', { name: 'Sign out' }).click()
      await expectPanelText(page, 'This cluster needs a token', 'Sign in')
      await page.close()
    } finally {
      await Promise.all(running.map((node) => node.close(500)))
    }
  })
})
