/**
 * The operation of the memory test in which hundreds of clients do the same at once. They add no data, so the nodes
 * must keep their entries, and must go on serving a client that is not part of the crowd.
 */

import assert from 'node:assert/strict'
import { type ChildProcess, fork } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Cache } from '../../../src/client/cache.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../../src/wire/frames.ts'
import { say } from '../../chaos/say.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'
import {
  type Crowd,
  type CrowdResult,
  type CrowdSetting,
  channelOf,
  describeCrowd,
  keysOf,
  REGION,
} from '../crowds/crowd.ts'
import { MB } from '../values.ts'
import { atOnce, type OperationContext, type Operations } from './operation.ts'

/** A crowd may evict this share of the entries, and EVICTED_EXTRA_BYTES more (docs/reference/limits.md). */
const EVICTED_SHARE_MAX = 0.1
const EVICTED_EXTRA_BYTES = 48 * MB
/** A delay that is long enough for a node to sample its memory several times and evict entries. */
const SETTLE_MS = 2000
/** The bystander's values are too large for the allowance of a connection. */
const BYSTANDER_BYTES = 50_000
const BYSTANDER_KEY = '{crowd}-bystander'

/** The crowd has no keys for encryption, and its values must keep their size. */
const AS_THEY_ARE = { compression: false, encryption: { keys: keysText('old'), enabled: false } } as const

export const CROWDS: Operations = {
  async crowds(scene) {
    for (const crowd of scene.plan.crowds) await runCrowd(crowd, scene)
  },
}

async function runCrowd(crowd: Crowd, scene: OperationContext): Promise<void> {
  const { cluster, cache, pages, refusals, phase } = scene
  phase('connect')
  await using source = await cluster.connect(AS_THEY_ARE)
  const value = randomBytes(crowd.valueBytes)
  const entries = keysOf(crowd).map((key) => [key, value] as const)
  await source.region(REGION).mset(entries)
  // The connections, and the backlog that watches need, take their room before the entries are counted. Each watcher
  // reads the log of all writes, so a single one stands in for the crowd during most of them.
  const isWatching = crowd.activity === 'watch'
  const hasLargePages = scene.plan.valueBytes.some((bytes) => bytes > INLINE_VALUE_BYTES_MAX)
  if (isWatching) {
    await using _watch = await source.region(REGION).watch({ pattern: '{crowd}:*' })
    await pages.writeShareOfLimit(1 / 2)
    if (hasLargePages) await fillBacklog(source, scene)
  }
  using members = startCrowd(crowd, scene)
  await nextMessage(members)
  if (isWatching) await pages.writeShareOfLimit(1 / 64, hasLargePages ? { valueBytes: BYSTANDER_BYTES } : {})
  else await pages.writeShareOfLimit(1 / 2)
  await sleep(SETTLE_MS)
  const before = await cache.stats()

  phase(describeCrowd(crowd))
  const ended = nextMessage<CrowdResult>(members)
  members.send('begin')
  const feed = async (): Promise<boolean> => {
    if (crowd.activity === 'watch' || crowd.activity === 'near-caches')
      await source.region(REGION).mset(entries)
    const isPublishing = crowd.activity === 'one-channel' || crowd.activity === 'channels'
    const wasAccepted = !isPublishing || (await publish(crowd, value, scene))
    members.send('the source has ended')
    return wasAccepted
  }
  const [{ codes, eventCount, gapCount, endedCount, lackingCount }, waitMs, wasAccepted] = await Promise.all([
    ended,
    standBy(ended, scene),
    feed(),
  ])
  await sleep(SETTLE_MS)
  const evictedShare = 1 - (await cache.stats()).bytes / before.bytes
  const evicted = `${Math.round(100 * evictedShare)} % of ${Math.round(before.bytes / MB)} MB`
  say(
    `    evicted ${evicted}, ${eventCount} events with ${gapCount} gaps, ${codes.length} errors, a bystander waited ${Math.round(waitMs)} ms`,
  )
  if (evictedShare > EVICTED_SHARE_MAX + EVICTED_EXTRA_BYTES / before.bytes)
    scene.fail(`the crowd has evicted ${evicted}`)
  if (wasAccepted && lackingCount > 0)
    scene.fail(`${lackingCount} listeners have lost events without being told`)
  // A node may disconnect the members that hold its memory without progress.
  if (crowd.pace !== 'paused') {
    if (endedCount > 0) scene.fail(`the node has ended ${endedCount} streams whose caller was reading`)
    for (const code of codes) refusals.count(Object.assign(new Error(code), { code }))
  }
  await source.region(REGION).mdelete(keysOf(crowd))
}

/**
 * The backlog shares large values with their entries, so they leave its own memory unused. The bystander's writes would
 * then fill it while the crowd runs, and evict entries on every node, whatever the crowd does.
 */
async function fillBacklog(source: Cache<Uint8Array>, { plan, refusals }: OperationContext): Promise<void> {
  const value = randomBytes(BYSTANDER_BYTES)
  // By default, the backlog takes at most an eighth of the limit.
  for (let left = plan.limitBytes / 8; left > 0; left -= BYSTANDER_BYTES)
    await refusals.tolerate(source.region(REGION).set(BYSTANDER_KEY, value))
}

function startCrowd(crowd: Crowd, { cluster, target }: OperationContext): ChildProcess & Disposable {
  const { build, addresses, ca } = cluster
  const setting: CrowdSetting = {
    ...crowd,
    build,
    addresses,
    ca,
    target: cluster.addressOf(target.id),
    nowhere: cluster.addressOf('remote'),
  }
  return fork(new URL('../crowds/crowd-process.ts', import.meta.url), [JSON.stringify(setting)], {
    env: { ...process.env, RINGCACHE_DIRECT: crowd.path === 'http2' ? 'off' : 'on' },
  })
}

function nextMessage<T>(child: ChildProcess): Promise<T> {
  return new Promise((resolve, reject) => {
    child.once('message', (message) => resolve(message as T))
    child.once('exit', () => reject(new Error('the process of the crowd has ended')))
  })
}

/** @returns whether the cluster has accepted every message */
async function publish(
  crowd: Crowd,
  message: Uint8Array,
  { cluster, refusals }: OperationContext,
): Promise<boolean> {
  await using source = await cluster.connect(AS_THEY_ARE)
  let wasAccepted = true
  const channelCount = crowd.activity === 'channels' ? crowd.count : 1
  let left = channelCount * keysOf(crowd).length
  await atOnce(Math.ceil(MB / message.length), async () => {
    while (left-- > 0) {
      const publishing = source.publish(channelOf(crowd, left % channelCount), message).then(() => true)
      if (!(await refusals.tolerate(publishing))) wasAccepted = false
    }
  })
  return wasAccepted
}

/** Writes and reads at the crowd's primary until the crowd is done. @returns the longest time that this took */
async function standBy(ended: Promise<unknown>, { cache, values }: OperationContext): Promise<number> {
  const region = cache.region(REGION)
  const key = BYSTANDER_KEY
  let waitMsMax = 0
  for (let revision = 1; (await Promise.race([ended, sleep(100)])) === undefined; revision++) {
    const beganMs = performance.now()
    await region.set(key, values.make(key, BYSTANDER_BYTES, revision))
    assert.equal(values.check(key, await region.get(key, { read: 'linearizable' })), revision)
    waitMsMax = Math.max(waitMsMax, performance.now() - beganMs)
  }
  return waitMsMax
}
