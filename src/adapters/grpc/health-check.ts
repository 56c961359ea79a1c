/** Queries a node's health service (health.ts). Nodes answer health checks without TLS and without credentials. */

import { Client, credentials, Metadata } from '@grpc/grpc-js'

export type Health = 'serving' | 'not serving' | 'unreachable'

const METHOD = '/grpc.health.v1.Health/Check'
/** The protobuf encoding of `HealthCheckResponse { status: SERVING }`. */
const SERVING = Buffer.from([0x08, 0x01])

/**
 * @param service the name of the service to check, shorter than 128 bytes. By default, the node as a whole is checked.
 */
export function checkHealth(address: string, timeoutMs: number, service = ''): Promise<Health> {
  const name = Buffer.from(service)
  // Encode `HealthCheckRequest { service: name }` as protobuf.
  const request = Buffer.concat([Buffer.from([0x0a, name.length]), name])
  const client = new Client(address, credentials.createInsecure(), {
    'grpc.enable_http_proxy': 0,
    'grpc.service_config_disable_resolution': 1,
    'grpc.use_local_subchannel_pool': 1,
  })
  const raw = (bytes: Buffer): Buffer => bytes
  return new Promise((resolve) => {
    const options = { deadline: Date.now() + timeoutMs }
    client.makeUnaryRequest(METHOD, raw, raw, request, new Metadata(), options, (_, reply) => {
      client.close()
      if (reply === undefined) resolve('unreachable')
      else resolve(SERVING.equals(reply) ? 'serving' : 'not serving')
    })
  })
}
