/**
 * Tests the checks that `ringcache/kafka` makes before it connects. test/services/kafka.test.ts tests with a real
 * broker.
 */

import { afterEach, expect, it } from 'vitest'
import { type KafkaOptions, kafka } from '../../../src/integrations/kafka.ts'

const VALID = { brokers: ['kafka1:9092'], topic: 'ringcache' }
const { node } = process.versions
const setNodeVersion = (value: string): unknown => Object.defineProperty(process.versions, 'node', { value })

afterEach(() => setNodeVersion(node))

it.each([
  [undefined, 'brokers must be a list'],
  [{ ...VALID, brokers: 'kafka1:9092' }, 'brokers must be a list'],
  [{ ...VALID, brokers: ['kafka1:9092,kafka2:9092'] }, 'brokers must be a list'],
  [{ ...VALID, topic: 'a topic' }, 'topic must be a name'],
  [{ ...VALID, ssl: true }, 'kafka() has no option "ssl"'],
  [{ ...VALID, tls: 'ca.crt' }, 'tls must be true'],
  [{ ...VALID, sasl: { mechanism: 'plain' } }, 'sasl.mechanism must be one of PLAIN'],
])('`kafka()` refuses the options %j', (options, words) => {
  expect(() => kafka(options as KafkaOptions)).toThrow(words)
})

it.each(['20.19.0', '22.21.1', '23.11.0', '24.5.0'])(
  '`kafka()` throws an error on Node.js %s, which is too old for the Kafka client',
  (release) => {
    setNodeVersion(release)
    expect(() => kafka(VALID)).toThrow(
      `needs Node.js 22.22 or 24.6 or later, as @platformatic/kafka does, and this is ${release}`,
    )
  },
)

it.each(['22.22.0', '24.6.0', '26.0.0'])('`kafka()` creates a Kafka bus on Node.js %s', (release) => {
  setNodeVersion(release)
  expect(kafka(VALID).open).toBeTypeOf('function')
})
