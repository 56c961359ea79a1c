/** Tests `ringcache/kafka` with a real broker, first in isolation and then as the link between two clusters. */

import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { Topic } from '../../src/integrations/kafka/topic.ts'
import { type KafkaOptions, type KafkaTls, kafka } from '../../src/integrations/kafka.ts'
import { TestAuthority } from '../harness/certificates.ts'
import { type KafkaServer, missingKafka, startKafka } from '../harness/kafka/kafka-server.ts'
import { Churn } from '../harness/sites/churn.ts'
import { TwoSites } from '../harness/sites/two-sites.ts'
import { heartbeat } from '../support/processes/heartbeat.ts'
import { until } from '../support/runner/patience.ts'
import { CHURN, expectValuesToTravel, moreCalls, SMALL_SITES } from '../support/sites/site-processes.ts'

const PORT = 23300
const SECURE_BROKERS = [`127.0.0.1:${PORT + 2}`]
const LOGIN = { username: 'sites', password: 'right' }

describe.skipIf(missingKafka() !== undefined)('Kafka as the message bus between sites', () => {
  let broker: KafkaServer
  let tls: KafkaTls
  const closers: (() => Promise<void>)[] = []

  beforeAll(async () => {
    const authority = await TestAuthority.create()
    tls = { ca: authority.ca }
    broker = await startKafka({
      port: PORT,
      secure: { port: PORT + 2, ...(await authority.node()), ...LOGIN },
    })
  })
  afterEach(() => Promise.all(closers.splice(0).map((close) => close())))
  afterAll(() => broker?.stop())

  /**
   * Opens the bus for one of three sites. The returned object records the messages that the site receives and the
   * errors that it reports.
   */
  async function open(site: string, topic: string, more: Partial<KafkaOptions> = {}) {
    const stop = new AbortController()
    const end = {
      received: [] as string[],
      errors: [] as unknown[],
      /**
       * The promise that `receive` returns. A test replaces the promise to delay or fail the processing of a message.
       */
      importing: Promise.resolve(),
      send: (text: string) => connection.send(Buffer.from(text, 'latin1'), undefined),
      async close() {
        stop.abort()
        await connection.close()
      },
    }
    const connection = await kafka({ brokers: broker.brokers, topic, ...more }).open({
      region: topic,
      site,
      peers: ['eu', 'us', 'asia'].filter((name) => name !== site).map((name) => ({ name, address: '' })),
      signal: stop.signal,
      receive(message) {
        end.received.push(Buffer.from(message).toString('latin1'))
        return end.importing
      },
      receiverAt: () => expect.unreachable(),
      report: (error) => end.errors.push(error),
    })
    closers.push(end.close)
    return end
  }

  /**
   * Returns the Kafka offset up to which the site `us` has committed the messages from the site `eu`. The topic must
   * have a single partition.
   */
  async function committed(topic: string): Promise<bigint | undefined> {
    const groups = [`ringcache/${topic}/us/eu`]
    const [group] = await broker.administer((admin) => admin.listConsumerGroupOffsets({ groups }))
    return group?.topics[0]?.partitions[0]?.committedOffset
  }

  const failure = (code: string, words: string): unknown =>
    expect.objectContaining({ code, message: expect.stringContaining(words) })

  it.each([1, 5])(
    'delivers each message to every other site once and in order (%i partitions)',
    async (partitions) => {
      const topic = await broker.createTopic(`order-${partitions}`, { partitions })
      const [eu, us, asia] = await Promise.all([open('eu', topic), open('us', topic), open('asia', topic)])
      const sent = [...Array.from({ length: 30 }, (_, at) => `eu ${at}`), 'x'.repeat(900_000)]
      for (const text of sent) await eu.send(text)
      await us.send('us')
      await expect.poll(() => asia.received).toHaveLength(sent.length + 1)
      expect(asia.received.filter((text) => text !== 'us')).toEqual(sent)
      await expect.poll(() => us.received).toEqual(sent)
      await expect.poll(() => eu.received).toEqual(['us'])
    },
  )

  it('gives a restarted reader only the messages that were not processed before the restart', async () => {
    const topic = await broker.createTopic('successor')
    const [eu, us] = await Promise.all([open('eu', topic), open('us', topic)])
    await eu.send('imported')
    await expect.poll(() => committed(topic), { interval: 200 }).toBe(1n)
    let fail = (): void => {}
    us.importing = new Promise((_, reject) => {
      fail = reject
    })
    await eu.send('not imported')
    await until(() => us.received.length === 2)
    const closed = us.close()
    fail()
    await closed
    const successor = await open('us', topic)
    await expect.poll(() => successor.received).toEqual(['not imported'])
  })

  it('keeps messages in order when partitions are added, for both a running and a restarted reader', async () => {
    const topic = await broker.createTopic('growing')
    const [us, asia] = await Promise.all([open('us', topic), open('asia', topic)])
    const sent: string[] = []
    const places: number[] = []
    for (const count of [1, 2, 3, 4, 5, 6]) {
      const topics = [{ name: topic, count, assignments: null }]
      if (count > 1) await broker.administer((admin) => admin.createPartitions({ topics }))
      // Open a new writer, so that it uses the new partition count at once. The running reader learns of the new
      // partitions only seconds later.
      const eu = await open('eu', topic)
      for (const text of [`${count}a`, `${count}b`]) {
        sent.push(text)
        await expect.poll(() => eu.send(text)).toBeUndefined()
      }
      await eu.close()
      places.push((await Topic.open({ brokers: broker.brokers, topic })).placeOf(topic, 'eu').hash % count)
      if (count > 1) continue
      await expect.poll(() => committed(topic), { interval: 200 }).toBe(2n)
      await until(() => asia.received.length === 2)
      await us.close()
    }
    // Check that the test covered the case in which the writer returns to a partition that it had used before.
    expect(places.filter((place, i) => place !== places[i - 1]).length).toBeGreaterThan(new Set(places).size)
    const successor = await open('us', topic)
    await expect.poll(() => [...new Set(successor.received)]).toEqual(sent.slice(2))
    await expect.poll(() => [...new Set(asia.received)]).toEqual(sent)
  })

  it.each([
    ['closes its connections', (socket: Socket) => socket.once('data', () => socket.end())],
    ['never answers', (socket: Socket) => socket.resume()],
  ])('skips a configured broker that %s', async (how, serve) => {
    const down = createServer((socket) => serve(socket.on('error', () => {})))
    await once(down.listen(PORT + 4, '127.0.0.1'), 'listening')
    onTestFinished(() => void down.close())
    const topic = await broker.createTopic(how.replaceAll(' ', '-'))
    const brokers = [`127.0.0.1:${PORT + 4}`, `127.0.0.1:${PORT + 3}`, ...broker.brokers]
    const [eu, us] = await Promise.all([open('eu', topic, { brokers }), open('us', topic, { brokers })])
    await eu.send('arrives')
    await expect.poll(() => us.received).toEqual(['arrives'])
  })

  it("delivers an idle site's latest heartbeat to a restarted reader, even after the topic was emptied", async () => {
    const topic = await broker.createTopic('idle')
    const [eu, us] = await Promise.all([open('eu', topic), open('us', topic)])
    const at = (timeMs: number): string => Buffer.from(heartbeat(timeMs)).toString('latin1')
    await eu.send('change')
    for (const timeMs of [1, 2, 3]) await eu.send(at(timeMs))
    await expect.poll(() => us.received.at(-1)).toBe(at(3))
    await expect.poll(() => committed(topic), { interval: 200 }).toBe(1n)
    await us.close()
    const successor = await open('us', topic)
    await expect.poll(() => successor.received).toEqual([at(3)])
    await successor.close()
    await broker.deleteMessages(topic)
    for (const timeMs of [4, 5, 6]) await eu.send(at(timeMs))
    const late = await open('us', topic)
    await expect.poll(() => late.received).toEqual([at(6)])
  })

  it('reports DATA_LOSS if unread messages were deleted, and resumes at the oldest remaining message', async () => {
    const topic = await broker.createTopic('retention')
    const [eu, us] = await Promise.all([open('eu', topic), open('us', topic)])
    await eu.send('read')
    await expect.poll(() => committed(topic), { interval: 200 }).toBe(1n)
    await us.close()
    for (const text of ['lost', 'oldest', 'newest']) await eu.send(text)
    await broker.deleteMessages(topic, 2n)
    const late = await open('us', topic)
    await expect.poll(() => late.received).toEqual(['oldest', 'newest'])
    expect(late.errors).toContainEqual(failure('DATA_LOSS', 'messages of the site eu were deleted'))
  })

  it('names a missing topic in its error, and recovers as soon as the topic exists', async () => {
    const [eu, us] = await Promise.all([open('eu', 'late'), open('us', 'late')])
    const missing = failure(
      'CONFIGURATION',
      `Kafka topic late at ${broker.brokers}: the topic does not exist`,
    )
    await expect(eu.send('refused')).rejects.toEqual(missing)
    await expect.poll(() => us.errors).toContainEqual(missing)
    for (const text of ['first', 'second']) {
      await broker.createTopic('late')
      await expect.poll(() => eu.send(text)).toBeUndefined()
      await expect.poll(() => us.received.at(-1)).toBe(text)
      await broker.administer((admin) => admin.deleteTopics({ topics: ['late'] }))
      await expect
        .poll(() => eu.send(text).catch((error: unknown) => error), { interval: 200 })
        .toEqual(missing)
    }
  })

  it('delivers messages over TLS with SASL authentication', async () => {
    const topic = await broker.createTopic('secure')
    const secure = { brokers: SECURE_BROKERS, tls, sasl: { mechanism: 'PLAIN', ...LOGIN } } as const
    const [eu, us] = await Promise.all([open('eu', topic, secure), open('us', topic, secure)])
    await eu.send('secret')
    await expect.poll(() => us.received).toEqual(['secret'])
  })

  it('suggests a fix for a wrong password, an unknown CA, a low message size limit and an unreachable broker', async () => {
    const topic = await broker.createTopic('small', { messageBytesMax: 1_000 })
    const send = async (more: Partial<KafkaOptions>): Promise<void> =>
      (await open('eu', topic, more)).send('x'.repeat(2_000))
    const sasl = { mechanism: 'PLAIN', ...LOGIN, password: 'wrong' } as const
    await expect(send({ brokers: SECURE_BROKERS, tls, sasl })).rejects.toEqual(
      failure('UNAUTHENTICATED', 'check the option sasl'),
    )
    await expect(send({ brokers: SECURE_BROKERS, tls: true, sasl })).rejects.toEqual(
      failure('CONFIGURATION', 'check the option tls'),
    )
    await expect(send({ brokers: SECURE_BROKERS })).rejects.toThrow(/tls/)
    await expect(send({})).rejects.toEqual(failure('CONFIGURATION', 'max.message.bytes'))
    await expect(send({ brokers: [`127.0.0.1:${PORT + 3}`] })).rejects.toEqual(
      failure('UNAVAILABLE', `127.0.0.1:${PORT + 3}: check that the brokers run`),
    )
  })

  it('keeps two sites consistent after a network partition, a synchronizer crash and a broker crash', async () => {
    const topic = await broker.createTopic('faults', { partitions: 3 })
    await using sites = await TwoSites.start({
      ...SMALL_SITES,
      firstPort: PORT + 10,
      kafka: { brokers: broker.brokers, topic },
    })
    await sites.synchronize()
    const churn = new Churn(sites, { ...CHURN, callsPerSecond: 200 })
    sites.setCut(true)
    await moreCalls(churn)
    sites.setCut(false)
    await sites.killSynchronizer('us')
    await sites.startSynchronizer('us')
    await broker.kill()
    await sites.eu.cache.set('without a broker', 1)
    await broker.start()
    expect(await churn.settle()).toMatchObject({ wrong: [], failedCalls: 0 })
    expect(await sites.us.cache.get('without a broker')).toBe(1)
    expect(await sites.counts()).toMatchObject({ gaps: 0 })
    await expectValuesToTravel(sites)
  })

  it('lets a site detect that Kafka has lost a delete message, even if no later write follows', async () => {
    const topic = await broker.createTopic('gaps')
    await using sites = await TwoSites.start({
      ...SMALL_SITES,
      firstPort: PORT + 10,
      kafka: { brokers: broker.brokers, topic },
    })
    await sites.synchronize()
    const losses = [
      () => broker.deleteMessages(topic),
      async () => {
        await broker.administer((admin) => admin.deleteTopics({ topics: [topic] }))
        await broker.createTopic(topic)
      },
    ]
    for (const lose of losses) {
      await sites.eu.cache.set('session', 'ada')
      await expect.poll(() => sites.us.cache.get('session')).toBe('ada')
      const { gaps } = await sites.counts()
      await sites.killSynchronizer('us')
      await sites.eu.cache.delete('session')
      // Wait until the delete has reached the broker. To do so, write a marker key after the delete, and call
      // `sendAgain`, which resolves once the marker has reached the broker.
      await sites.eu.cache.set('marker', 1)
      await sites.synchronizer('eu').call('sendAgain', 'marker')
      await lose()
      await sites.startSynchronizer('us')
      await sites.caughtUp()
      expect(await sites.us.cache.get('session')).toBeUndefined()
      expect((await sites.counts()).gaps).toBeGreaterThan(gaps)
    }
  })
})
