/**
 * An idle process that measures its own event-loop pauses, as a baseline for the noise of the machine. The process
 * answers each IPC message with the pauses since the previous message.
 */

import { Pauses } from './pauses.ts'

let pauses = new Pauses()
process.on('message', () => {
  process.send?.(pauses.stop())
  pauses = new Pauses()
})
process.once('disconnect', () => process.exit())
