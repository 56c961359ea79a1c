/**
 * Sets the seed of the property tests. The seed is fixed by default, so the same code always gets the same result. Run
 * `PROPERTY_SEED=random npm test` to try other cases, or give a number to repeat such a run.
 */

import * as fc from 'fast-check'

// Include the underlying error in fast-check's message, because reports that keep only the message would otherwise lose
// the cause.
fc.installGlobalPlugin(fc.defaultReporter({ includeErrorInReport: true }), 'post')

const PINNED = 20_240_607

const asked = process.env['PROPERTY_SEED'] ?? String(PINNED)
if (asked !== 'random') {
  const seed = Number(asked)
  if (!Number.isInteger(seed)) throw new Error(`PROPERTY_SEED is ${asked}; give a whole number, or "random"`)
  fc.configureGlobal({ seed })
}
