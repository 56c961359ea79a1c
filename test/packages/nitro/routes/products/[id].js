import { randomUUID } from 'node:crypto'
import { defineEventHandler } from 'h3'

// Cached by a route rule. Long enough to be compressed, which needs the native module in the build.
export default defineEventHandler(() => randomUUID().repeat(100))
