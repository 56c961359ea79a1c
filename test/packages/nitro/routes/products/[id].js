import { randomUUID } from 'node:crypto'
import { defineEventHandler } from 'h3'

// A route rule caches this response. The response is long enough to be compressed, which checks that the build includes
// the native module.
export default defineEventHandler(() => randomUUID().repeat(100))
