/** `ringcache message`: publishes to a channel, and shows what others publish. */

import { ReadableValues } from '../../admin/export/readable-value.ts'
import type { RawValue } from '../../client/codecs/raw-value.ts'
import type { Message } from '../../client/messages/subscription.ts'
import { Command } from '../command.ts'
import { exitWhenPipeCloses, print, report } from '../terminal/output.ts'
import { shownJson, shownText } from '../terminal/shown-text.ts'
import { type KeyOptions, RegionCommand, withRegion } from './key/key-options.ts'
import { readValue, VALUE_HELP } from './key/typed-value.ts'

interface PublishOptions extends KeyOptions {
  readonly text?: boolean
}

interface TailOptions extends KeyOptions {
  readonly pattern?: boolean
}

export function messageCommand(): Command {
  return new Command('message')
    .description('Publish messages and subscribe to channels.')
    .addCommand(publishCommand())
    .addCommand(tailCommand())
}

function publishCommand(): Command {
  return new RegionCommand('publish')
    .description('Publish a message to the subscribers of a channel.')
    .example('news:sport \'{"score":"1:0"}\'')
    .argument('<channel>', 'name of the channel')
    .argument('<message>', VALUE_HELP)
    .option('--text', 'send the message as a string instead of parsing it as JSON')
    .action(async (channel: string, given: string, options: PublishOptions) => {
      const value = new ReadableValues().read({ value: await readValue(given, options.text) })
      await withRegion(options, async ({ client }) => {
        const subscriptions = await client.publish(channel, value)
        print(options, { region: options.region, channel, subscriptions }, () =>
          subscriptions === 1 ? 'sent to 1 subscription' : `sent to ${subscriptions} subscriptions`,
        )
      })
    })
}

function tailCommand(): Command {
  return new RegionCommand('tail')
    .description('Print the messages of a channel, one per line, until interrupted.')
    .example("'news:*' --pattern")
    .argument('<channel>', 'name of the channel')
    .option('--pattern', "treat the channel as a pattern, such as 'news:*'")
    .cacheAction(async ({ client }, options: TailOptions, name: string) => {
      exitWhenPipeCloses()
      const messages = await client.subscribe<RawValue>(
        options.pattern === true ? { pattern: name } : name,
        undefined,
        { onMissed: () => report('some messages were missed at this point') },
      )
      const values = new ReadableValues()
      for await (const message of messages) console.log(lineOf(message, values, options))
    })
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
