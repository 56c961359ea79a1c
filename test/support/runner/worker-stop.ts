/**
 * Makes a Vitest worker write its compile cache and its coverage data when it is asked to stop, because Vitest kills it
 * soon afterwards.
 */

import { flushCompileCache } from 'node:module'
import { takeCoverage } from 'node:v8'

function writeAtStop(message: unknown): void {
  if ((message as { type?: string }).type !== 'stop') return
  flushCompileCache()
  takeCoverage()
}

// Register the listener only once, because a worker runs this module again for each test file.
const isListening = process.listeners('message').some(({ name }) => name === writeAtStop.name)
if (!isListening) process.prependListener('message', writeAtStop)
