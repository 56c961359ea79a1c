/** Tests that a connection error states its reason once, without the empty resolution notes that grpc-js appends. */

import { expect, it } from 'vitest'
import { statusText } from '../../../../src/adapters/grpc/client/status-text.ts'

it.each([
  [
    'No connection established. Last error: Error: connect ECONNREFUSED 127.0.0.1:7401. Resolution note: ',
    'connect ECONNREFUSED 127.0.0.1:7401',
  ],
  [
    'No connection established. Last error: connect ECONNREFUSED 127.0.0.1:7401. Resolution note: ',
    'connect ECONNREFUSED 127.0.0.1:7401',
  ],
  ['No connection established. Last error: null. Resolution note: ', 'no connection'],
  ['No connection established. Last error: null. Resolution note: DNS is slow', 'DNS is slow'],
  ['Name resolution failed for target dns:cache:7401', 'Name resolution failed for target dns:cache:7401'],
  [
    'The pending stream has been canceled (caused by: connect ECONNREFUSED 127.0.0.1:7401)',
    'connect ECONNREFUSED 127.0.0.1:7401',
  ],
  ['a note. Resolution note: ', 'a note'],
  ['', ''],
])('statusText converts the gRPC status details %j to the text %j', (details, text) => {
  expect(statusText(details)).toBe(text)
})
