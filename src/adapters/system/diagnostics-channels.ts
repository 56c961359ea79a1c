/**
 * Implements the CallObserver port with `node:diagnostics_channel`. Channels are looked up by name, so subscribers can
 * attach at any time, even from another copy of this package.
 */

import { type Channel, channel, type TracingChannel, tracingChannel } from 'node:diagnostics_channel'
import type {
  CallMessage,
  CallObserver,
  LoadMessage,
  SendMessage,
  StoreMessage,
  WorkMessage,
} from '../../observability/call-observer.ts'

export type WorkChannel<M extends WorkMessage> = TracingChannel<M>

export const callChannel: WorkChannel<CallMessage> = tracingChannel('ringcache:call')
export const loadChannel: WorkChannel<LoadMessage> = tracingChannel('ringcache:load')
export const storeChannel: WorkChannel<StoreMessage> = tracingChannel('ringcache:store')
export const sendChannel: Channel = channel('ringcache:send')

class ChannelObserver implements CallObserver {
  get seesCalls(): boolean {
    return callChannel.hasSubscribers
  }

  call<T>(message: CallMessage, run: () => Promise<T>): Promise<T> {
    return trace(callChannel, message, run)
  }

  load<T>(message: LoadMessage, run: () => Promise<T>): Promise<T> {
    return trace(loadChannel, message, run)
  }

  store<T>(message: StoreMessage, run: () => Promise<T>): Promise<T> {
    return trace(storeChannel, message, run)
  }

  send(): SendMessage['timed'] {
    if (!sendChannel.hasSubscribers) return undefined
    const message: SendMessage = {}
    sendChannel.publish(message)
    return message.timed
  }
}

export const channelObserver: CallObserver = new ChannelObserver()

function trace<M extends WorkMessage, T>(to: WorkChannel<M>, message: M, run: () => Promise<T>): Promise<T> {
  if (!to.hasSubscribers) return run()
  return to.tracePromise(() => (message.around === undefined ? run() : message.around(run)), message)
}
