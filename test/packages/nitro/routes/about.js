import { defineCachedEventHandler } from 'nitropack/runtime'

export default defineCachedEventHandler(() => 'About us', { base: 'data', maxAge: 600 })
