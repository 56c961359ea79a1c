/**
 * Tests the checks that `ringcache/kafka` makes before it connects. test/services/kafka.test.ts tests with a real
 * broker.
 */

import { expect, it } from 'vitest'
import { type KafkaOptions, kafka } from '../../../src/integrations/kafka.ts'

const VALID = { brokers: ['kafka1:9092'], topic: 'ringcache' }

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
