/** For `npm run coverage`. Vitest kills a worker soon after it has asked it to stop, so the worker writes its coverage first. */

import { takeCoverage } from 'node:v8'

function writeCoverageAtStop(message: unknown): void {
  if ((message as { type?: string }).type === 'stop') takeCoverage()
}

// A worker runs this module again for each test file.
const isListening = process.listeners('message').some(({ name }) => name === writeCoverageAtStop.name)
if (process.env['NODE_V8_COVERAGE'] !== undefined && !isListening)
  process.prependListener('message', writeCoverageAtStop)
