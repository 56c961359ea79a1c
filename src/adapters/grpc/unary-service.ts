/**
 * Serves the unary calls of proto/cache.proto and proto/admin.proto. Passes deadlines and cancellation on, and returns
 * errors as a gRPC status with the error's code in the trailer `ringcache-code`.
 */

import { setMaxListeners } from 'node:events'
import {
  Metadata,
  type ServerUnaryCall,
  type sendUnaryData,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js'
import type { ServiceDefinition } from '@grpc/proto-loader'
import { CacheError, ERROR_KINDS, toCacheError } from '../../kernel/errors.ts'
import type { CalledAdmin, Caller } from '../../security/audited-admin.ts'
import type { Identity } from '../../security/identity.ts'
import { ADMIN_METHODS } from '../../wire/admin.ts'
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
]

type UnaryCall = ServerUnaryCall<object, object>

/** @param definition of `ringcache.v1.Cache`; GrpcServer itself serves its Exchange method. */
export function unaryService(
  definition: ServiceDefinition,
  calls: CacheCalls<Identity>,
  ports: CallPorts,
): GrpcService {
  const { Exchange: _, ...methods } = definition
  return serveMethods(methods, CACHE_METHODS, async (method, call) => {
    const context = contextOf(call)
    const { identity } = await callerOf(call, 'client.called', ports)
    return calls(method, call.request, context, identity)
  })
}

/** @param definition of `ringcache.v1.Admin` */
export function adminService(
  definition: ServiceDefinition,
  service: CalledAdmin,
  ports: CallPorts,
): GrpcService {
  return serveMethods(definition, ADMIN_METHODS, async (method, call) => {
    const caller = await callerOf(call, 'admin.called', ports)
    const handler = service[method] as (request: object, caller: Caller) => Promise<object>
    return handler.call(service, call.request, caller)
  })
}

function serveMethods<Method extends string>(
  definition: ServiceDefinition,
  names: readonly Method[],
  handle: (method: Method, call: UnaryCall) => Promise<object>,
): GrpcService {
  let calls = 0

  const serve =
    (method: Method) =>
    (call: UnaryCall, reply: sendUnaryData<object>): void => {
      if (calls >= CALLS_MAX) {
        reply(
          statusOf(
            new CacheError(
              'OVERLOADED',
              `this node has ${calls} unary calls in progress, which is the limit`,
            ),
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

  return (server) => {
    const implementation: UntypedServiceImplementation = {}
    for (const method of names) implementation[method] = serve(method)
    server.addService(definition, implementation)
  }
}

function contextOf(call: UnaryCall): CallContext {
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
