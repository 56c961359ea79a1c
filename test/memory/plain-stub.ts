/** Opens a gRPC stub with a connection of its own, as a program in another language would. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { credentials, loadPackageDefinition } from '@grpc/grpc-js'
import { loadSync } from '@grpc/proto-loader'
import type { Reply } from '../support/protocol/grpc-stub.ts'

let protos: Reply

/** @param ca the file of the certificate authority, if the node uses TLS */
export function openStub(build: string, address: string, ca: string | undefined): Reply {
  protos ??= loadPackageDefinition(loadSync(join(build, 'proto', 'cache.proto')))
  const stub = new protos.ringcache.v1.Cache(
    address,
    ca === undefined ? credentials.createInsecure() : credentials.createSsl(readFileSync(ca)),
    {
      'grpc.max_receive_message_length': -1,
      'grpc.ssl_target_name_override': 'localhost',
      'grpc.enable_http_proxy': 0,
      'grpc.use_local_subchannel_pool': 1,
    },
  )
  return Object.assign(stub, { [Symbol.dispose]: () => stub.close() })
}
