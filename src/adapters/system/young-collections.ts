/**
 * Keeps received messages from starting collections of the whole heap, in a process that runs nothing but a node.
 *
 * Stored entries, and requests that are copied, get new memory outside the heap. V8 collects the whole heap for every 64 MiB of that,
 * and before Node.js 24 for every 8 MiB. With values of some kilobytes, full collections would take a tenth to a fifth of
 * the node's time. A collection of the young generation frees the same buffers in a millisecond.
 */

import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { collectWith } from './received-bytes.ts'

/** The headroom must exceed the bytes between two collections and the young generation, or V8 begins to mark anyway. */
const HEADROOM_PERCENT = 150

/** Changes the whole process, so only its owner may call it. */
export function collectYoungOften(): void {
  setFlagsFromString(`--heap-growing-percent=${HEADROOM_PERCENT}`)
  setFlagsFromString('--expose-gc')
  // Only a new context gets the function. If a release of Node.js ignores the flag, the node is merely slower.
  const gc: unknown = runInNewContext('globalThis.gc')
  if (typeof gc === 'function') collectWith(() => gc({ type: 'minor' }))
}
