/** An application that changes one key for as long as each message of its parent says, and answers with its counts. */

import { type Add, type Addresses, SUBJECTS, type Subject } from './subjects.ts'

export interface Job {
  readonly subject: Subject
  readonly inFlight: number
  readonly seconds: number
}

export interface Counts {
  done: number
  failed: number
  longestMs: number
}

const ITEM = 'x'.repeat(100)
const addresses: Addresses = JSON.parse(process.argv[2] ?? '')
const callers = new Map<Subject, Add[]>()

async function work({ subject, inFlight, seconds }: Job): Promise<Counts> {
  const adds = callers.get(subject) ?? Array.from({ length: inFlight }, await SUBJECTS[subject](addresses))
  callers.set(subject, adds)
  const counts = { done: 0, failed: 0, longestMs: 0 }
  const endMs = performance.now() + 1000 * seconds
  const repeat = async (add: Add): Promise<void> => {
    for (let beganMs = performance.now(); beganMs < endMs; beganMs = performance.now()) {
      const hasFailed = await add(ITEM).then(
        () => false,
        () => true,
      )
      if (hasFailed) counts.failed++
      else if (performance.now() < endMs) counts.done++
      counts.longestMs = Math.max(counts.longestMs, performance.now() - beganMs)
    }
  }
  await Promise.all(adds.map(repeat))
  return counts
}

process.on('disconnect', () => process.exit())
process.on('message', async (job: Job) => process.send?.(await work(job)))
process.send?.('ready')
