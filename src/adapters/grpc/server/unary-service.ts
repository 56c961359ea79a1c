/**
 * Serves the unary calls of proto/cache.proto and proto/admin.proto. Passes deadlines and cancellation on, and returns
 * errors as a gRPC status with the error's code in the trailer `ringcache-code`.
 */

import { type EventEmitter, setMaxListeners } from 'node:events'
import {
  Metadata,
  type ServerUnaryCall,
  type ServerWritableStream,
  type sendUnaryData,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js'
import type { ServiceDefinition } from '@grpc/proto-loader'
import { CacheError, ERROR_KINDS, toCacheError } from '../../../kernel/errors.ts'
import type { ReportRefusal } from '../../../kernel/refusal-log.ts'
import { ADMIN_METHODS } from '../../../security/admin-calls.ts'
import type { CalledAdmin, Caller } from '../../../security/audited-admin.ts'
import type { Identity } from '../../../security/identity.ts'
import type {
  BatchReply,
  CacheCalls,
  CacheService,
  CallContext,
} from '../../../wire/services/cache-service.ts'
import { type CallPorts, callerOf } from './call-caller.ts'
import { transferCallerOf } from './call-transfer.ts'
import { CODE_TRAILER, streamOf } from './http2-server.ts'
import { ReplyBuffers, sendAndFree } from './reply-buffers.ts'
import type { GrpcService } from './server.ts'

/** The maximum number of concurrent unary calls. */
const CALLS_MAX = 1024

const CACHE_METHODS: readonly (keyof CacheService)[] = [
  'get',
  'set',
  'delete',
  'has',
  'expire',
  'increment',
  'batch',
  'scan',
  'clear',
  'stats',
  'touch',
  'getAndDelete',
  'deleteIf',
  'atomic',
  'invalidateTags',
  'invalidatePattern',
  'rateLimit',
  'extendLock',
  'releaseLock',
  'publish',
]

type UnaryCall = ServerUnaryCall<object, object>
/** Passes the reply to `end`, or rejects. */
type Handler<Method> = (method: Method, call: UnaryCall, end: sendUnaryData<object>) => Promise<void>

/** The unary methods of `ringcache.v1.Cache`. */
export function cacheMethods(
  calls: CacheCalls<Identity>,
  service: ServiceDefinition,
  ports: CallPorts,
): UntypedServiceImplementation {
  const encoders = new Map(Object.values(service).map((one) => [one.originalName, one.responseSerialize]))
  const handle: Handler<keyof CacheService> = async (method, call, end) => {
    const buffers = new ReplyBuffers()
    const context = contextOf(call, buffers.own)
    // A request for a lock waits for other reasons than memory, and holds none.
    if (method !== 'acquireLock') ports.transfers?.setCaller(context.signal, transferCallerOf(streamOf(call)))
    const { identity, address } = await callerOf(call, 'client.called', ports)
    try {
      const reply = await calls(method, call.request, context, identity)
      if (method === 'batch')
        for (const { error } of (reply as BatchReply).results)
          if (error) ports.refused('a gRPC call', error, address)
      const message = buffers.isLarge ? encoders.get(method)?.(reply) : undefined
      if (message === undefined) end(null, reply)
      else sendAndFree(call, message, end)
    } finally {
      buffers.free()
    }
  }
  // `acquireLock` gets its own concurrency limit, so that callers waiting for a lock cannot keep the holder from
  // releasing it.
  const waiting = unaryMethods(['acquireLock'], ports.refused, handle, 'requests for locks')
  return { ...unaryMethods(CACHE_METHODS, ports.refused, handle), ...waiting }
}

/** @param definition the service definition of `ringcache.v1.Admin` */
export function adminService(
  definition: ServiceDefinition,
  service: CalledAdmin,
  ports: CallPorts,
): GrpcService {
  // Pass only OVERLOADED errors to the node's refusal log. Errors about invalid arguments may contain secrets, and the
  // calling operator receives them anyway.
  const refused: ReportRefusal = (subject, refusal, address) => {
    if (refusal.code === 'OVERLOADED') ports.refused(subject, refusal, address)
  }
  const methods = unaryMethods(ADMIN_METHODS, refused, async (method, call, end) => {
    const caller = await callerOf(call, 'admin.called', ports)
    const handler = service[method] as (request: object, caller: Caller) => Promise<object>
    end(null, await handler.call(service, call.request, caller))
  })
  return (server) => server.addService(definition, methods)
}

/** Builds gRPC handlers for the named methods, which share one limit on concurrent calls. */
function unaryMethods<Method extends string>(
  names: readonly Method[],
  refused: ReportRefusal,
  handle: Handler<Method>,
  what = 'unary calls',
): UntypedServiceImplementation {
  let calls = 0

  const fail = (call: UnaryCall, reply: sendUnaryData<object>, error: CacheError): void => {
    refused('a gRPC call', error, call.getPeer())
    reply(statusOf(error))
  }

  const serve =
    (method: Method) =>
    (call: UnaryCall, reply: sendUnaryData<object>): void => {
      if (calls >= CALLS_MAX) {
        const message = `this node has ${calls} ${what} in progress, which is the limit`
        fail(call, reply, new CacheError('OVERLOADED', message))
        return
      }
      calls++
      handle(method, call, reply).then(
        () => calls--,
        (error: unknown) => {
          calls--
          fail(call, reply, toCacheError(error))
        },
      )
    }

  return Object.fromEntries(names.map((method) => [method, serve(method)]))
}

export function contextOf(
  call: UnaryCall | ServerWritableStream<object, object>,
  own?: CallContext['own'],
): CallContext {
  const controller = new AbortController()
  // Lift the limit on listeners, because each operation of a batch adds a listener to this signal.
  setMaxListeners(0, controller.signal)
  const stream = streamOf(call)
  // grpc-js starts a handler even if it has already ended the call, as after a deadline that passed before the request
  // was complete. No event follows then.
  if (stream.writableEnded || stream.closed || stream.destroyed) controller.abort()
  const events: EventEmitter = call
  events.on('cancelled', () => controller.abort())
  const deadline = call.getDeadline()
  const atMs = deadline instanceof Date ? deadline.getTime() : deadline
  const timeoutMs = Number.isFinite(atMs) ? Math.max(1, atMs - Date.now()) : undefined
  return { timeoutMs, signal: controller.signal, own }
}

export function statusOf(error: CacheError): { code: number; details: string; metadata: Metadata } {
  const metadata = new Metadata()
  metadata.set(CODE_TRAILER, error.code)
  return { code: ERROR_KINDS[error.code].grpcStatus, details: error.message, metadata }
}
