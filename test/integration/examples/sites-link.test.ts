/**
 * Tests two sites of real processes, connected by a link that can be cut. `npm run bench -- sites` runs a longer
 * version of these tests.
 */

import { describe, expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { hashOfToken } from '../../../src/security/tokens.ts'
import { CertificateFolder, TestAuthority } from '../../harness/certificates.ts'
import { Churn } from '../../harness/sites/churn.ts'
import { startTwoShops } from '../../harness/sites/two-shops.ts'
import {
  otherSite,
  SITE_NAMES,
  type SiteName,
  type SiteSetup,
  TwoSites,
} from '../../harness/sites/two-sites.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { CHURN, expectValuesToTravel, moreCalls, SMALL_SITES } from '../../support/sites/site-processes.ts'

const PORT = 23340

/**
 * Returns the setup of a site with its own certificate authority and tokens. The application has the encryption key for
 * values, but the synchronizer does not.
 */
async function secured(site: SiteName): Promise<SiteSetup> {
  const authority = await TestAuthority.create(site)
  const folder = new CertificateFolder()
  onTestFinished(() => folder.remove())
  folder.write({ ca: authority.ca, ...(await authority.node()) })
  const tokenOf = (role: string): string => `the-token-of-the-role-${role}-in-the-site-${site}`
  const tokens = ['admin', 'link'].map((role) => ({
    name: role,
    hash: hashOfToken(tokenOf(role)),
    roles: [role],
  }))
  const tls = { ca: folder.sources.ca }
  return {
    config: {
      ...SMALL_SITES.setup(site).config,
      tls: { ...folder.sources, clients: 'certificate-or-token' },
      auth: { tokens },
      access: [
        { pattern: '*', regions: ['linked'], permissions: ['read', 'write', 'delete'], roles: ['link'] },
      ],
    },
    client: { tls, auth: { token: tokenOf('admin') }, encryption: { keys: keysText('shared') } },
    synchronizer: { tls, auth: { token: tokenOf('link') } },
  }
}

it('encrypted values reach the other site over TLS, although the synchronizers lack the encryption key', async () => {
  const setups = { eu: await secured('eu'), us: await secured('us') }
  await using sites = await TwoSites.start({ ...SMALL_SITES, firstPort: PORT, setup: (site) => setups[site] })
  await sites.synchronize()
  await expectValuesToTravel(sites)
  expect(sites.linkBytes).toBeGreaterThan(0)

  await sites.eu.cache.set('card', '4111')
  await expect.poll(() => sites.us.cache.get('card')).toBe('4111')
  await using keyless = await connect({ ...PATIENT, ...setups.us.synchronizer, nodes: sites.us.addresses })
  await expect(keyless.region('linked').get('card')).rejects.toThrow(/encrypted/)
})

describe('two sites under faults', () => {
  it('neither site keeps an outdated value after a long link outage or a synchronizer crash', async () => {
    await using sites = await TwoSites.start({ ...SMALL_SITES, firstPort: PORT + 20, queueBytes: 65_536 })
    await sites.synchronize()

    const duringCut = new Churn(sites, CHURN)
    await moreCalls(duringCut)
    sites.setCut(true)
    await sites.eu.cache.set('behind the cut', 1)
    // Wait until the queue starts to fill, which happens once the limit on messages in flight is reached.
    const queuedBytes = async () =>
      (await sites.synchronizer('eu').call('status', undefined)).outgoing[0]?.queuedBytes
    await expect.poll(queuedBytes, { interval: 200 }).toBeGreaterThan(0)
    await moreCalls(duringCut, 400)
    expect(await sites.us.cache.get('behind the cut')).toBeUndefined()
    sites.setCut(false)
    expect(await duringCut.settle()).toMatchObject({ wrong: [], failedCalls: 0 })
    const { dropped, gaps } = await sites.counts()
    expect({ hasDropped: dropped > 0, gaps }).toEqual({ hasDropped: true, gaps: 0 })

    const duringKill = new Churn(sites, CHURN)
    await moreCalls(duringKill)
    await sites.killSynchronizer('us')
    await moreCalls(duringKill)
    await sites.startSynchronizer('us')
    expect(await duringKill.settle()).toMatchObject({ wrong: [], failedCalls: 0 })
    await expectValuesToTravel(sites)
  })

  it('the example shops at both sites share one stock, and agree on prices once the link is restored', async () => {
    await using shops = await startTwoShops({ firstPort: PORT + 40, nodes: 1, delayMs: 10 })
    for (const [product, writer] of SITE_NAMES.map((site, at) => [at + 1, site] as const)) {
      // Cache the page only at the other site, so that the writer's site has no entry with the invalidated tag.
      await shops.price(otherSite(writer), product)
      await shops.visit(writer, `/products/${product}/price`, 'cents=1234')
      await expect.poll(() => shops.price(otherSite(writer), product)).toBe(1234)
    }

    const old = await shops.price('us', 20)
    shops.sites.setCut(true)
    await shops.visit('eu', '/products/20/price', `cents=${old + 1}`)
    expect([await shops.price('eu', 20), await shops.price('us', 20)]).toEqual([old + 1, old])
    shops.sites.setCut(false)
    await expect.poll(() => shops.price('us', 20)).toBe(old + 1)

    for (const site of ['eu', 'us', 'eu'] as const) {
      await shops.visit(site, '/cart', 'product=5')
      expect(await shops.visit(site, '/checkout', '')).toContain('Bought')
    }
  })
})
