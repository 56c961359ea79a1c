/** Tests which error a sent write gets when the write cannot be retried on its node. */

import { expect, it } from 'vitest'
import type { ErrorCode } from '../../../src/kernel/errors.ts'
import { encodeError } from '../../../src/wire/handshake.ts'
import { openBench } from '../../support/clients/client-on-loopback.ts'

const REFUSALS: readonly ErrorCode[] = [
  'UNSUPPORTED',
  'PERMISSION_DENIED',
  'UNAUTHENTICATED',
  'PROTOCOL_ERROR',
]

it.each(REFUSALS)(
  'a sent write fails with OUTCOME_UNKNOWN even if the reconnection is refused with %s',
  async (code) => {
    const { cache, cluster, network, failure, time } = await openBench({}, { nodes: 1 })
    const node = cluster.node(0)
    node.behave = () => 'hold'
    const write = cache.set('k', 1).catch((error: unknown) => error)
    await time.advance(5)
    expect(node.received).toHaveLength(1)
    // Replaces the node with a listener that refuses every stream, like a proxy whose backend is gone.
    cluster.kill(0)
    network.listen(cluster.addresses[0] as string, (_service, stream) => {
      const refuse = (): void => void stream.send(encodeError(code, 'not here'))
      return { frame: refuse, drained(): void {}, closed(): void {} }
    })
    await time.advance(1000)
    expect(await write).toMatchObject({ code: 'OUTCOME_UNKNOWN', cause: { code } })
    // A write that was never sent fails with the code of the refusal.
    expect(await failure(cache.set('other', 1))).toMatchObject({ code })
  },
)
