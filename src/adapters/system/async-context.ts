/**
 * Helpers for async contexts (node:async_hooks). A client's timers and sockets serve all requests of an application, so
 * they are created in the context in which this module was loaded. Otherwise their callbacks would run in the context
 * of whichever request first needed them.
 */

import { AsyncLocalStorage, AsyncResource } from 'node:async_hooks'
import type { ContextSlot } from '../../kernel/context-slot.ts'

const shared = new AsyncResource('ringcache')

export function inSharedContext<A, R>(task: (argument: A) => R, argument: A): R {
  return shared.runInAsyncScope(task, undefined, argument)
}

export function newContextSlot<T>(): ContextSlot<T> {
  return new AsyncLocalStorage<T>()
}
