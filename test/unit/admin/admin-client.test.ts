/** Tests which of several nodes the admin client asks, and which answer it returns. */

import { expect, it } from 'vitest'
import { type AdminChannelPort, adminClient } from '../../../src/admin/admin-client.ts'
import { CacheError, type ErrorCode } from '../../../src/kernel/errors.ts'
import type { AdminApi } from '../../../src/wire/services/admin.ts'

class Channel implements AdminChannelPort {
  readonly address: string
  readonly asked: string[] = []
  failure: ErrorCode | undefined

  constructor(address: string, failure?: ErrorCode) {
    this.address = address
    this.failure = failure
  }

  async call(method: string): Promise<object> {
    this.asked.push(method)
    if (this.failure !== undefined) throw new CacheError(this.failure, `${this.address} says no`)
    return { from: this.address }
  }

  close(): void {}
}

it('the admin client tries the nodes in order, and then keeps using the node that answered', async () => {
  const channels = [new Channel('a', 'UNAVAILABLE'), new Channel('b', 'NOT_READY'), new Channel('c')]
  const api = adminClient(channels, 1000)
  expect(await api.status({})).toEqual({ from: 'c' })
  expect(await api.listNodes({})).toEqual({ from: 'c' })
  expect(channels.map(({ asked }) => asked)).toEqual([['status'], ['status'], ['status', 'listNodes']])
})

it('the admin client tries no other node after OUTCOME_UNKNOWN, because the change may be in progress', async () => {
  const channels = [new Channel('a', 'OUTCOME_UNKNOWN'), new Channel('b')]
  const api = adminClient(channels, 1000)
  await expect(api.removeNode({ nodeId: 'x' })).rejects.toMatchObject({ code: 'OUTCOME_UNKNOWN' })
  expect(channels[1]?.asked).toEqual([])
})

it('the admin client tries the next node after a timeout only if the request is read-only', async () => {
  const late = (): AdminApi => adminClient([new Channel('a', 'TIMEOUT'), new Channel('b')], 1000)
  expect(await late().listRevoked({})).toEqual({ from: 'b' })
  expect(await late().rebalance({ action: 'SHOW', includeDrained: false })).toEqual({ from: 'b' })
  await expect(late().rebalance({ action: 'START', includeDrained: false })).rejects.toThrow('a says no')
  await expect(late().getBackupRun({ runId: '1', cancel: false })).rejects.toThrow('a says no')
})

it("the admin client throws an error that lists each node's failure if no node is available", async () => {
  const api = adminClient([new Channel('a', 'UNAVAILABLE'), new Channel('b', 'UNAVAILABLE')], 1000)
  await expect(api.status({})).rejects.toThrow('a says no\nb says no')
  await expect(adminClient([], 1000).status({})).rejects.toThrow('pass --address')
})
