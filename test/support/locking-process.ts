/** A process that adds to a guarded counter under a lock until it is told to stop: `locking-process.ts NAME URL ADDRESS…`. */

import { connect } from './built-client.ts'
import { PATIENT } from './patience.ts'

const [name = '', url = '', ...nodes] = process.argv.slice(2)
const cache = await connect({ nodes, connectTimeout: PATIENT.connectTimeout, timeout: 10_000 })

/** @returns the counter's value; undefined once it is time to stop */
async function ask(path: string): Promise<number | undefined> {
  const answer = await fetch(`${url}/${name}/${path}`)
  const text = await answer.text()
  if (answer.status === 410) return undefined
  if (!answer.ok) throw new Error(`status ${answer.status}`)
  return Number(text)
}

let isDone = false
while (!isDone) {
  const add = async (token: bigint): Promise<void> => {
    const value = await ask(String(token))
    isDone = value === undefined || (await ask(`${token}/${value + 1}`)) === undefined
  }
  // What fails is tried again: the lock was lost, or a node.
  await cache
    .withLock('counter', ({ fencingToken }) => add(fencingToken), { ttl: 2000, waitTimeout: '30s' })
    .catch(() => {})
}
await cache.close()
