/**
 * The gRPC services of a node other than Exchange: the unary cache calls, the Subscribe and Watch streams,
 * administration, and server reflection for tools such as grpcurl.
 */

import type { EventEmitter } from 'node:events'
import type { PackageDefinition } from '@grpc/proto-loader'
import { toCacheError } from '../../../kernel/errors.ts'
import type { CalledAdmin, Caller } from '../../../security/audited-admin.ts'
import type { Identity } from '../../../security/identity.ts'
import type { CacheCalls } from '../../../wire/services/cache-service.ts'
import type { CacheStreams } from '../../../wire/services/cache-streams.ts'
import { type CallPorts, callerOf, type IdentifiableCall } from './call-caller.ts'
import type { GrpcService, LateService } from './server.ts'
import { streamMethods } from './stream-methods.ts'
import { adminService, cacheMethods, statusOf } from './unary-service.ts'

export function ordinaryServices(
  cache: CacheCalls<Identity>,
  streams: CacheStreams<Caller>,
  admin: CalledAdmin,
  ports: CallPorts,
): readonly LateService[] {
  let loading: Promise<Protos> | undefined
  const protos = (): Promise<Protos> => {
    loading ??= loadServices().catch((error: unknown) => {
      loading = undefined
      throw error
    })
    return loading
  }
  return [
    {
      path: '/ringcache.v1.Cache/',
      isUsual: true,
      load: async () => {
        // Leave out Exchange, which `GrpcServer` serves itself.
        const { Exchange: _, ...definition } = (await protos()).cache
        const methods = {
          ...cacheMethods(cache, definition, ports),
          ...streamMethods(streams, definition, ports),
        }
        return (server) => server.addService(definition, methods)
      },
    },
    {
      path: '/ringcache.v1.Admin/',
      isUsual: true,
      load: async () => adminService((await protos()).admin, admin, ports),
    },
    reflection(protos, ports),
  ]
}

type Protos = Awaited<ReturnType<typeof loadServices>>

async function loadServices() {
  const { adminServiceOf, cacheServiceOf, loadProtos } = await import('../proto.ts')
  const protos = loadProtos()
  return { all: protos, cache: cacheServiceOf(protos), admin: adminServiceOf(protos) }
}

const reflection = (protos: () => Promise<Protos>, ports: CallPorts): LateService => ({
  path: '/grpc.reflection.',
  isUsual: false,
  load: async () => {
    const [{ ReflectionService }, { protoPath }, { loadSync }, { all }] = await Promise.all([
      import('@grpc/reflection'),
      import('grpc-health-check'),
      import('@grpc/proto-loader'),
      protos(),
    ])
    const service = new ReflectionService({
      ...firstDefinitionOnly(all),
      ...firstDefinitionOnly(loadSync(protoPath)),
    })
    // The cast is safe, because the reflection service calls only `addService`, which the wrapper provides.
    return (server) => service.addToServer(withAuthentication(server, ports) as never)
  },
})

type Implementation = Parameters<Parameters<GrpcService>[0]['addService']>[1]
type Handler = (call: IdentifiableCall & EventEmitter, ...rest: unknown[]) => void

/** Wraps a server so that every service added through the wrapper authenticates its callers first. */
function withAuthentication(
  server: Parameters<GrpcService>[0],
  ports: CallPorts,
): Parameters<GrpcService>[0] {
  return {
    addService: (definition, implementation) => {
      const asking = Object.entries(implementation).map(([method, handle]): [string, Handler] => [
        method,
        (call, ...rest) => {
          callerOf(call, 'client.called', ports).then(
            // The cast is safe, because every kind of handler takes the call as its first argument, and the other
            // arguments are passed on unchanged.
            () => (handle as unknown as Handler)(call, ...rest),
            (error: unknown) => call.emit('error', statusOf(toCacheError(error))),
          )
        },
      ])
      // The cast is safe, because the wrappers have the same names and arguments as the methods of `implementation`.
      server.addService(definition, Object.fromEntries(asking) as unknown as Implementation)
    },
  }
}

/**
 * Keeps only the first definition of a loaded proto package. Every definition lists all proto files, so
 * `ReflectionService` would otherwise parse all files again for each definition.
 */
function firstDefinitionOnly(protos: PackageDefinition): PackageDefinition {
  return Object.fromEntries(
    Object.entries(protos)
      .filter(([, one]) => 'fileDescriptorProtos' in one)
      .slice(0, 1),
  )
}
