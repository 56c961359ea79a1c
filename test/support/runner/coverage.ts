/**
 * Makes a Vitest worker write its coverage data when it is asked to stop, because Vitest kills it soon afterwards. This
 * module is used by `npm run coverage`.
 */

import { takeCoverage } from 'node:v8'

function writeCoverageAtStop(message: unknown): void {
  if ((message as { type?: string }).type === 'stop') takeCoverage()
}

// Register the listener only once, because a worker runs this module again for each test file.
const isListening = process.listeners('message').some(({ name }) => name === writeCoverageAtStop.name)
if (process.env['NODE_V8_COVERAGE'] !== undefined && !isListening)
  process.prependListener('message', writeCoverageAtStop)
