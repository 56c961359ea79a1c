/** Counts the bytes of received messages for v8-tuning.ts, which clients do not load. */

const RECEIVED_BYTES_MAX = 4 * 1024 * 1024

let collect: (() => void) | undefined
let receivedBytes = 0

/** From now on, `collector` runs after every 4 MiB. */
export function collectWith(collector: () => void): void {
  collect = collector
}

/** Counts the bytes of a message that only the garbage collector frees. */
export function noteReceived(bytes: number): void {
  if (collect === undefined) return
  receivedBytes += bytes
  if (receivedBytes < RECEIVED_BYTES_MAX) return
  receivedBytes = 0
  // After this turn, so that the messages of the turn are freed, too.
  setImmediate(collect)
}
