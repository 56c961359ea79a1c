/** ringcache/proxy: a server for Redis clients that keeps their data in ringcache. */

export type { ProxyOptions } from './options.ts'
export { type RedisProxy, startProxy } from './start.ts'
