import ringcache, { unstorageDriver } from 'ringcache/unstorage'
import { createStorage, type Driver } from 'unstorage'

export const driver: Driver = unstorageDriver({ cache: { embedded: true } })
createStorage({ driver: ringcache({ cache: { embedded: true } }) })
// @ts-expect-error the option `cache` is missing, which shows that the default export is typed
ringcache({})
