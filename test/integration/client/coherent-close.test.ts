/** Tests, on real connections, closing a client whose near cache holds leases in a coherent region. */

import { expect, it, onTestFinished, vi } from 'vitest'
import { NearFeed } from '../../../src/features/near-caches/near-feed.ts'
import { connect } from '../../../src/index.ts'
import { TRACKS_NOTHING } from '../../../src/wire/results.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { PATIENT, until } from '../../support/runner/patience.ts'

const PORT = 21_350

it('a closing client notifies the node that writes no longer need to wait for its near cache', async () => {
  await using _cluster = await startNodeCluster(PORT, 1, { regions: { default: { coherent: true } } })
  const acknowledged = vi.spyOn(NearFeed.prototype, 'onAcknowledgement')
  const ended = vi.spyOn(NearFeed.prototype, 'close')
  onTestFinished(() => void vi.restoreAllMocks())
  const cache = await connect({ ...PATIENT, nodes: [`127.0.0.1:${PORT}`], nearCache: true })
  await cache.set('theme', 'light')
  expect(await cache.get('theme')).toBe('light')
  await cache.close()
  await until(() => ended.mock.calls.length > 0)
  expect(acknowledged).toHaveBeenCalledWith(TRACKS_NOTHING)
})
