/**
 * Serves the unary calls of proto/cache.proto and proto/admin.proto. Passes deadlines and cancellation on, and returns
 * errors as a gRPC status with the error's code in the trailer `ringcache-code`.
 */

import { setMaxListeners } from 'node:events'
import {
  Metadata,
  type ServerUnaryCall,
  type ServerWritableStream,
  type sendUnaryData,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js'
import type { ServiceDefinition } from '@grpc/proto-loader'
import { CacheError, ERROR_KINDS, toCacheError } from '../../kernel/errors.ts'
import { ADMIN_METHODS } from '../../security/admin-calls.ts'
import type { CalledAdmin, Caller } from '../../security/audited-admin.ts'
import type { Identity } from '../../security/identity.ts'
import type { CacheCalls, CacheService, CallContext } from '../../wire/cache-service.ts'
import { type CallPorts, callerOf } from './call-caller.ts'
import { CODE_TRAILER } from './http2-server.ts'
import type { GrpcService } from './server.ts'

/** Most concurrent unary calls. */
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

/** The unary methods of `ringcache.v1.Cache`. */
export function cacheMethods(calls: CacheCalls<Identity>, ports: CallPorts): UntypedServiceImplementation {
  const handle = async (method: keyof CacheService, call: UnaryCall): Promise<object> => {
    const context = contextOf(call)
    const { identity } = await callerOf(call, 'client.called', ports)
    return calls(method, call.request, context, identity)
  }
  // Counted apart, so that callers who wait for a lock cannot keep its holder from releasing it.
  const waiting = unaryMethods(['acquireLock'], handle, 'requests for locks')
  return { ...unaryMethods(CACHE_METHODS, handle), ...waiting }
}

/** @param definition of `ringcache.v1.Admin` */
export function adminService(
  definition: ServiceDefinition,
  service: CalledAdmin,
  ports: CallPorts,
): GrpcService {
  const methods = unaryMethods(ADMIN_METHODS, async (method, call) => {
    const caller = await callerOf(call, 'admin.called', ports)
    const handler = service[method] as (request: object, caller: Caller) => Promise<object>
    return handler.call(service, call.request, caller)
  })
  return (server) => server.addService(definition, methods)
}

/** The methods share one bound. */
function unaryMethods<Method extends string>(
  names: readonly Method[],
  handle: (method: Method, call: UnaryCall) => Promise<object>,
  what = 'unary calls',
): UntypedServiceImplementation {
  let calls = 0

  const serve =
    (method: Method) =>
    (call: UnaryCall, reply: sendUnaryData<object>): void => {
      if (calls >= CALLS_MAX) {
        reply(
          statusOf(
            new CacheError('OVERLOADED', `this node has ${calls} ${what} in progress, which is the limit`),
          ),
        )
        return
      }
      calls++
      handle(method, call).then(
        (message) => {
          calls--
          reply(null, message)
        },
        (error: unknown) => {
          calls--
          reply(statusOf(toCacheError(error)))
        },
      )
    }

  return Object.fromEntries(names.map((method) => [method, serve(method)]))
}

export function contextOf(call: UnaryCall | ServerWritableStream<object, object>): CallContext {
  const controller = new AbortController()
  // Each operation of a batch adds a listener.
  setMaxListeners(0, controller.signal)
  call.on('cancelled', () => controller.abort())
  const deadline = call.getDeadline()
  const atMs = deadline instanceof Date ? deadline.getTime() : deadline
  const timeoutMs = Number.isFinite(atMs) ? Math.max(1, atMs - Date.now()) : undefined
  return { timeoutMs, signal: controller.signal }
}

export function statusOf(error: CacheError): { code: number; details: string; metadata: Metadata } {
  const metadata = new Metadata()
  metadata.set(CODE_TRAILER, error.code)
  return { code: ERROR_KINDS[error.code].grpcStatus, details: error.message, metadata }
}
