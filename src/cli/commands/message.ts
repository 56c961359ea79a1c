/** `ringcache message`: publishes to a channel, and shows what others publish. */

import { Command } from 'commander'
import { ReadableValues } from '../../admin/export/readable-value.ts'
import type { RawValue } from '../../client/codecs/raw-value.ts'
import type { Message } from '../../client/messages/subscription.ts'
import { withCache } from '../connection/cache-access.ts'
import { EXIT } from '../exit-codes.ts'
import { print, report } from '../terminal/output.ts'
import { shownJson, shownText } from '../terminal/shown-text.ts'
import { type KeyOptions, timeoutOf, withKeyOptions } from './key/key-options.ts'
import { readStdin, STDIN, typedValue } from './key/typed-value.ts'

interface PublishOptions extends KeyOptions {
  readonly text?: boolean
}

interface TailOptions extends KeyOptions {
  readonly pattern?: boolean
}

export function messageCommand(): Command {
  return new Command('message')
    .description('Publish messages, and show those that are published.')
    .addCommand(publishCommand())
    .addCommand(tailCommand())
}

function publishCommand(): Command {
  return withKeyOptions(new Command('publish'))
    .description('Send a message to those who have subscribed to the channel.')
    .argument('<channel>')
    .argument('<message>', `JSON, such as 12, '"text"' or '{"name":"Ada"}'; ${STDIN} reads stdin`)
    .option('--text', 'the message is a string, not JSON')
    .action(async (channel: string, given: string, options: PublishOptions) => {
      const text = given === STDIN ? await readStdin() : given
      const value = new ReadableValues().read({ value: options.text === true ? text : typedValue(text) })
      await withCache(options, options.region, timeoutOf(options), async ({ client }) => {
        const subscriptions = await client.publish(channel, value)
        print(options, { region: options.region, channel, subscriptions }, () =>
          subscriptions === 1 ? 'sent to 1 subscription' : `sent to ${subscriptions} subscriptions`,
        )
      })
    })
}

function tailCommand(): Command {
  return withKeyOptions(new Command('tail'))
    .description('Print the messages of a channel until interrupted, one on each line.')
    .argument('<channel>')
    .option('--pattern', 'print those of all channels that match, such as news:*')
    .action((name: string, options: TailOptions) =>
      withCache(options, options.region, timeoutOf(options), async ({ client }) => {
        // The reader has closed the pipe, as `head` does.
        process.stdout.on('error', () => process.exit(EXIT.done))
        const messages = await client.subscribe<RawValue>(
          options.pattern === true ? { pattern: name } : name,
          undefined,
          { onMissed: () => report('messages are missing here') },
        )
        const values = new ReadableValues()
        for await (const message of messages) console.log(lineOf(message, values, options))
      }),
    )
}

function lineOf(
  { channel, message }: Message<RawValue>,
  values: ReadableValues,
  { output }: TailOptions,
): string {
  const written = JSON.parse(`{${values.write(message)}}`) as { readonly value?: unknown }
  if (output === 'json') return shownJson({ channel, ...written })
  return `${shownText(channel)}  ${shownJson('value' in written ? written.value : written)}`
}
