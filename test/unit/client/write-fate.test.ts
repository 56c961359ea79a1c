/** What is said of a write that was sent, when its node cannot be asked again. */

import { expect, it } from 'vitest'
import type { ErrorCode } from '../../../src/kernel/errors.ts'
import { encodeError } from '../../../src/wire/handshake.ts'
import { openBench } from '../../support/client-on-loopback.ts'

const REFUSALS: readonly ErrorCode[] = [
  'UNSUPPORTED',
  'PERMISSION_DENIED',
  'UNAUTHENTICATED',
  'PROTOCOL_ERROR',
]

it.each(REFUSALS)(
  'a write that was sent is OUTCOME_UNKNOWN, though the next stream to its node is refused with %s',
  async (code) => {
    const { cache, cluster, network, failure, time } = await openBench({}, { nodes: 1 })
    const node = cluster.node(0)
    node.behave = () => 'hold'
    const write = cache.set('k', 1).catch((error: unknown) => error)
    await time.advance(5)
    expect(node.received).toHaveLength(1)
    // As a proxy does whose node is gone.
    cluster.kill(0)
    network.listen(cluster.addresses[0] as string, (_service, stream) => {
      const refuse = (): void => void stream.send(encodeError(code, 'not here'))
      return { frame: refuse, drained(): void {}, closed(): void {} }
    })
    await time.advance(1000)
    expect(await write).toMatchObject({ code: 'OUTCOME_UNKNOWN', cause: { code } })
    // What was never sent is reported as it is.
    expect(await failure(cache.set('other', 1))).toMatchObject({ code })
  },
)
