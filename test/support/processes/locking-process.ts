/**
 * A child process that increments a `GuardedCounter` under a lock until the counter tells it to stop. It is started as
 * `locking-process.ts NAME URL ADDRESS…`.
 */

import { connect } from '../clients/built-client.ts'
import { PATIENT } from '../runner/patience.ts'

const [name = '', url = '', ...nodes] = process.argv.slice(2)
const cache = await connect({ nodes, connectTimeout: PATIENT.connectTimeout, timeout: 10_000 })

/** @returns the counter's value, or undefined if this process should stop */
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
  // Ignore errors and try again. A call fails when the lock was lost or a node has died.
  await cache
    .withLock('counter', ({ fencingToken }) => add(fencingToken), { ttl: 2000, waitTimeout: '30s' })
    .catch(() => {})
}
await cache.close()
