/**
 * The application of the Kubernetes tests, which runs in a pod of the ringcache image.
 *
 *     node traffic.mjs count     increments counters without end, and prints one line of JSON each second
 *     node traffic.mjs write     writes 2,000 entries
 *     node traffic.mjs missing   prints how many of these entries are missing
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'ringcache'

const [mode] = process.argv.slice(2)
// The timeout suits a busy machine, but is far below the 30 s for which DNS can hide a node.
const timeout = mode === 'count' ? '5s' : '30s'
const cache = await connect({
  nodes: process.env.RINGCACHE_ADDRESS.split(','),
  timeout,
  connectTimeout: '60s',
})
const keys = Array.from({ length: 2000 }, (_, i) => `fixed:${i}`)
let second = { right: 0, problems: [] }

/** A counter has one writer, so its next value is known, except for the calls that have failed. */
async function count(key) {
  for (let known = 0, unsure = 0; ; await sleep(500)) {
    try {
      const value = await cache.increment(key)
      if (value > known && value <= known + unsure + 1) second.right++
      else second.problems.push(`${value} after ${known}`)
      known = value
      unsure = 0
    } catch (error) {
      unsure++
      second.problems.push(`${error.code}: ${error.message}`)
    }
  }
}

if (mode === 'write') await cache.mset(keys.map((key) => [key, key]))
if (mode === 'missing') console.log((await cache.mget(keys)).filter((value, i) => value !== keys[i]).length)
if (mode === 'count') {
  setInterval(() => {
    console.log(JSON.stringify(second))
    second = { right: 0, problems: [] }
  }, 1000)
  await Promise.all(Array.from({ length: 40 }, (_, i) => count(`${Date.now()}:${i}`)))
}
await cache.close()
