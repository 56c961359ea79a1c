/** The client of the built package, for processes that tests start many times. It loads faster than the source does. */

import type * as Source from '../../../src/index.ts'

const build = new URL('../../../dist/index.js', import.meta.url).href

export const connect: typeof Source.connect = ((await import(build)) as typeof Source).connect
