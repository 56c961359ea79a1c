/**
 * Async contexts (node:async_hooks). Timers and sockets of a client serve all requests of an application. They are made in
 * the context in which this module was loaded, so that no timer or read runs in that of the request that happened to need them first.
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
