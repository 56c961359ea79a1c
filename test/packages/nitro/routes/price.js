import { randomUUID } from 'node:crypto'
import { defineCachedEventHandler } from 'nitropack/runtime'

// This route is cached in the storage mount `late`, which the guide's plugin creates.
export default defineCachedEventHandler(() => randomUUID(), { base: 'late', maxAge: 600, swr: false })
