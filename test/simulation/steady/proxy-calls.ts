/** Lists the Redis commands from which random workloads for proxies are built. */

import type { ProxyCall } from './workload.ts'

type Traits = Omit<ProxyCall, 'name' | 'words' | 'steps'>

const READ: Traits = { keyType: 'any', effect: 'none' }
const STORE: Traits = { keyType: 'value', effect: 'store' }
const CHANGE: Traits = { keyType: 'any', effect: 'change' }
const COUNT: Traits = { keyType: 'counter', effect: 'change' }

function command(name: string, traits: Traits, words: ProxyCall['words']): ProxyCall {
  return { ...traits, steps: 'proxy', name, words }
}

export const PROXY_CALLS: readonly ProxyCall[] = [
  command('GET', READ, (c) => ['GET', c.key]),
  command('MGET', READ, (c) => ['MGET', ...c.keys]),
  command('EXISTS', READ, (c) => ['EXISTS', c.key]),
  command('TTL', READ, (c) => ['TTL', c.key]),
  command('STRLEN', READ, (c) => ['STRLEN', c.key]),
  command('SET', STORE, (c) => ['SET', c.key, c.text]),
  command('SET(EX)', STORE, (c) => ['SET', c.key, c.text, 'EX', 3600]),
  command('SET(NX)', STORE, (c) => ['SET', c.key, c.text, 'NX']),
  command('MSET', STORE, (c) => ['MSET', ...c.keys.flatMap((key) => [key, c.text])]),
  command('DEL', CHANGE, (c) => ['DEL', c.key]),
  command('EXPIRE', CHANGE, (c) => ['EXPIRE', c.key, 3600]),
  command('GETDEL', { ...CHANGE, isOptimistic: true }, (c) => ['GETDEL', c.key]),
  command('GETEX', CHANGE, (c) => ['GETEX', c.key, 'EX', 3600]),
  command('INCR', COUNT, (c) => ['INCR', c.key]),
  command('DECRBY', COUNT, (c) => ['DECRBY', c.key, 2]),
  command('GETSET', { ...STORE, isOptimistic: true }, (c) => ['GETSET', c.key, c.text]),
  command('APPEND', { ...STORE, isOptimistic: true }, (c) => ['APPEND', c.key, '.']),
]
