/**
 * The application whose instructions are counted. It makes one call at a time, for as many calls as its parent asks.
 * It is plain JavaScript, because a TypeScript loader would run under callgrind too.
 */

import { randomBytes } from 'node:crypto'
import { pathToFileURL } from 'node:url'

const KEY_COUNT = 1000
const [build, address] = process.argv.slice(2)
const { connect } = await import(pathToFileURL(`${build}/dist/lib/index.js`).href)
const cache = await connect({ nodes: [address], timeout: '30s', connectTimeout: '5m' })
const value = randomBytes(1000)
const keys = Array.from({ length: KEY_COUNT }, (_, at) => `key:${at}`)
const calls = { get: (key) => cache.get(key), set: (key) => cache.set(key, value) }

async function repeat(call, count) {
  for (let at = 0; at < count; at++) await call(keys[at % KEY_COUNT])
}

await repeat(calls.set, KEY_COUNT)
process.on('message', ({ call, count }) => {
  if (call !== undefined) void repeat(calls[call], count).then(() => process.send('done'))
})
process.send('ready')
