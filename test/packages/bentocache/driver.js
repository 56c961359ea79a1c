import { test } from '@japa/runner'
import { registerCacheDriverTestSuite } from 'bentocache/test_suite'
import { connect } from 'ringcache'
import { ringcacheDriver } from 'ringcache/bentocache'

test.group('ringcacheDriver', (group) => {
  let cache
  group.setup(async () => {
    cache = await connect({ embedded: true, timeout: '30s' })
    return () => cache.close()
  })
  registerCacheDriverTestSuite({
    test,
    group,
    supportsMilliseconds: true,
    createDriver: (options) => ringcacheDriver({ cache }).factory({ cache, prefix: 'japa', ...options }),
  })
})
