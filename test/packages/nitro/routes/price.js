import { randomUUID } from 'node:crypto'
import { defineCachedEventHandler } from 'nitropack/runtime'

// The plugin of the guide mounts `late`.
export default defineCachedEventHandler(() => randomUUID(), { base: 'late', maxAge: 600, swr: false })
