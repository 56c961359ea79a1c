/** Tests the bus in a process that has no second layer, so this file creates no driver. */

import { BentoCache, bentostore } from 'bentocache'
import { memoryDriver } from 'bentocache/drivers/memory'
import { expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { ringcacheBus } from '../../../src/integrations/bentocache.ts'
import { PATIENT } from '../../support/runner/patience.ts'

it('the memory layer keeps what was written while the bus subscribed', async () => {
  await using cache = await connect({ ...PATIENT, embedded: { memory: '16mb' } })
  const main = bentostore().useL1Layer(memoryDriver()).useBus(ringcacheBus({ cache }))
  const bento = new BentoCache({ default: 'main', stores: { main } })
  await bento.set({ key: 'settings', value: 'loaded' })
  const nothing = { busId: '', payload: { type: 'none', keys: [] } }
  await expect.poll(() => cache.publish('bentocache.notifications:main', nothing)).toBe(1)
  expect(await bento.get({ key: 'settings' })).toBe('loaded')
  await bento.disconnectAll()
})
