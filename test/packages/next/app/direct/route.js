import { connect } from 'ringcache'

export async function POST() {
  const { RINGCACHE_PACKAGE, NODES } = process.env
  const place = RINGCACHE_PACKAGE.endsWith('-client') ? { nodes: NODES.split(',') } : { embedded: true }
  const cache = await connect({ ...place, timeout: '30s' })
  const count = await cache.increment(crypto.randomUUID())
  await cache.close()
  return new Response(`<output>${count}</output>`)
}
