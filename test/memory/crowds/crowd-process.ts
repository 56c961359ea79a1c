/**
 * The process of a crowd. It connects the members and reports that. At the next message they all begin their work, and
 * the process reports the errors once it is done.
 */

import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { codeOf } from '../../harness/dist.ts'
import { atOnce } from '../operations/operation.ts'
import { type CrowdResult, type CrowdSetting, isPlain, keysOf } from './crowd.ts'
import { clientsOf, type OnEvent, plainCallersOf } from './members.ts'

const JOINING_MAX = 10
/** A paused crowd stands still once. A slow one does so again and again. */
const PAUSE_MS = 6000
const SLOW_PAUSE_MS = 300
const RUN_MS = 100
/**
 * So many slow members begin in one turn of the event loop. The writes of 512 take 5 s of CPU time, and a node drops the
 * connections of a process that answers no ping for 6 s.
 */
const SLOW_BEGINNING_MAX = 128
/** Listeners are done when nothing has arrived for this long. */
const QUIET_MS = 1000
/** Listeners that still lack events wait longer, because a busy node can take seconds for its first answers. */
const LACKING_QUIET_MS = 10_000

function standStill(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)
}

const crowd: CrowdSetting = JSON.parse(process.argv[2] ?? '')
process.on('disconnect', () => process.exit())
if (!process.connected) process.exit()
let eventCount = 0
const isListening = ['watch', 'one-channel', 'channels'].includes(crowd.activity)
/** For each listener, the number of its messages or changes that have neither arrived nor been reported as missed. */
const lacking = new Array<number>(crowd.count).fill(isListening ? keysOf(crowd).length : 0)
const lackingCount = (): number => lacking.filter((count) => count > 0).length
let gapCount = 0
const onEvent: OnEvent = (member, isGap) => {
  eventCount++
  if (isGap) gapCount++
  lacking[member] = isGap ? 0 : (lacking[member] ?? 0) - 1
}
let endedCount = 0
function onEnd(member: number): void {
  endedCount++
  lacking[member] = 0
}
const join = isPlain(crowd.path) ? plainCallersOf(crowd, onEvent, onEnd) : await clientsOf(crowd, onEvent)
const works: (() => Promise<unknown>)[] = []
while (works.length < crowd.count)
  works.push(
    ...(await atOnce(Math.min(JOINING_MAX, crowd.count - works.length), (at) => join(works.length + at))),
  )
process.send?.('connected')

await once(process, 'message')
const sourceEnded = once(process, 'message')
const outcomes: Promise<PromiseSettledResult<unknown>[]>[] = []
const beginningMax = crowd.pace === 'slow' ? SLOW_BEGINNING_MAX : works.length
for (let at = 0; at < works.length; at += beginningMax) {
  if (at > 0) await sleep(1)
  outcomes.push(Promise.allSettled(works.slice(at, at + beginningMax).map((work) => work())))
}
const running = Promise.all(outcomes).then((groups) => groups.flat())
if (crowd.pace === 'slow') setInterval(() => standStill(SLOW_PAUSE_MS), SLOW_PAUSE_MS + RUN_MS)
if (crowd.pace === 'paused') setTimeout(() => standStill(PAUSE_MS), 1)
const [results] = await Promise.all([running, sourceEnded])
for (let quietMs = 0; quietMs < (lackingCount() > 0 ? LACKING_QUIET_MS : QUIET_MS);) {
  const count = eventCount
  await sleep(QUIET_MS)
  quietMs = count < eventCount ? 0 : quietMs + QUIET_MS
}
const codes = results.flatMap((result) =>
  result.status === 'fulfilled'
    ? []
    : (result.reason.metadata?.get('ringcache-code')[0] ?? codeOf(result.reason)),
)
process.send?.({
  codes,
  eventCount,
  gapCount,
  endedCount,
  lackingCount: lackingCount(),
} satisfies CrowdResult)
