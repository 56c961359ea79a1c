/**
 * Random commands and scripts for which the proxy must reply as Redis does. Their results do not depend on the speed of
 * the machine.
 */

import * as fc from 'fast-check'

type Words = fc.Arbitrary<string[]>

const one = (text: string): fc.Arbitrary<string> => fc.constantFrom(...text.split(' '))
const tagged = one('{t}a {t}b {t}\xff')
const key = fc.oneof(tagged, tagged, fc.constantFrom('k', '', 'k\xc3\xa9*'))
const integer = one(
  '0 1 -1 2 7 -3 100 9007199254740991 -9007199254740992 9223372036854775807 -9223372036854775808 01 +1 x 1.5',
)
const value = fc.oneof(
  integer,
  fc.constantFrom('', 'text', '\x00\xff\r\n', '\xe2\x82\xac', 'ab'.repeat(2000)),
)
const index = one('0 1 2 5 -1 -2 -9 x')
const seconds = one('1000000 3000000 0 -1 x 9223372036854775807')
const millis = one('1000000000 3000000000 0 -5')
const pattern = fc.constantFrom('*', '{t}?', '{t}[^a]', 'k*', '*\\*', '*[b-a]', '*\xff', 'none', '', '**')
const cursor = fc.constantFrom('0', '0', '7', 'x', '', '-1', '18446744073709551615', '18446744073709551616')

function words(...parts: (string | fc.Arbitrary<string | string[]>)[]): Words {
  return fc
    .tuple(...parts.map((part) => (typeof part === 'string' ? one(part) : part)))
    .map((all) => all.flat())
}

function some(part: fc.Arbitrary<string | string[]>, minLength = 0): Words {
  return fc.array(part, { minLength, maxLength: 3 }).map((all) => all.flat())
}

const option = fc.oneof(
  one('NX xx GET KEEPTTL PERSIST EX'),
  words('EX', seconds),
  words('px', millis),
  words('EXAT', '4000000000'),
)

const field = fc.constantFrom('a', 'a', '2', '1', '', '__proto__', 'k\xc3\xa9', '\xff')

function hashCommand(name: fc.Arbitrary<string>): Words {
  return fc.oneof(
    { weight: 5, arbitrary: words('HSET HMSET', name, some(words(field, value), 1)) },
    { weight: 2, arbitrary: words('HGETALL HKEYS HVALS HLEN', name) },
    { weight: 2, arbitrary: words('HDEL HDEL HMGET HSET', name, some(field)) },
    words('HGET HEXISTS HSTRLEN', name, field),
    words('HSETNX', name, field, value),
    words('HINCRBY', name, field, integer),
    words('HINCRBYFLOAT', name, 'float', '1 0.5 -2.25 3e2 x +inf nan'),
    words('HSCAN', name, cursor, some(fc.oneof(words('MATCH', pattern), words('COUNT TYPE', index)))),
    // With these counts, HRANDFIELD returns no field, all fields or an error, so its reply is deterministic.
    words('HRANDFIELD', name, '0 100 x 9223372036854775807 -9223372036854775808', some(one('WITHVALUES x'))),
  )
}

function dataCommand(name: fc.Arbitrary<string>): Words {
  return fc.oneof(
    { weight: 14, arbitrary: hashCommand(name) },
    { weight: 3, arbitrary: words('SET set SETNX GETSET APPEND', name, value) },
    { weight: 2, arbitrary: words('SET', name, value, some(option)) },
    { weight: 4, arbitrary: words('GET GETDEL STRLEN TYPE INCR DECR PERSIST', name) },
    words('GETEX', name, some(option)),
    words('SETEX', name, seconds, value),
    words('PSETEX', name, millis, value),
    words('INCRBY DECRBY', name, integer),
    words('GETRANGE SUBSTR', name, index, index),
    words('SETRANGE', name, index, value),
    words('MGET DEL UNLINK EXISTS TOUCH', some(name)),
    words('MSET', some(words(name, value))),
    words('MSETNX', some(words(tagged, value), 1)),
    words('RENAME RENAMENX', tagged, tagged),
    words('EXPIRE', name, seconds, some(one('NX XX what'))),
    words('PEXPIRE', name, millis),
    words('EXPIREAT PEXPIREAT', name, '1 -1', some(one('NX XX GT LT'))),
    words('ECHO PING', some(value)),
  )
}

const number = fc.oneof(
  one('0 1 2 10 3 0.1 2.5 1e15 1e17 1e-5 2^53 2^31 1700000000123 (-7) (-0.5) tonumber(ARGV[1])'),
  fc.double({ min: 1e-9, max: 1e18, noNaN: true }).map(String),
)
const sum = fc
  .tuple(number, fc.oneof(words('+ - *', number), words('/ %', '2 3 1000')))
  .map((all) => `(${all.flat().join(' ')})`)
const FORMS = [
  'return N % 2^62',
  "return {'k' .. N, tostring(math.floor(N))}",
  "redis.call('set', KEYS[1], N) return redis.call('get', KEYS[1])",
  "return redis.pcall('incrby', KEYS[1], N)",
  "local n = N % 2^62 return string.format('%d|%%|%020d|%-22i|%#x|%X|%.3f|%s', n, -n, n, n, n, n, n)",
  "return cjson.encode({N, 'a/\\n', {x = cjson.null}, {}})",
]

export const SCRIPTS: readonly string[] = [
  "return {1, 'a', true, false, {2.9, -2.9}, {ok = 'fine'}, {err = 'MY bad'}, nil, 5}",
  "return redis.status_reply('DONE')",
  "return redis.error_reply('MY failure')",
  "return redis.error_reply('failure')",
  "return {err = 'failure'}",
  "redis.call('set', KEYS[1], 'kept') error('broken')",
  "error({err = 'MY failure'})",
  "return {pcall(redis.call, 'incrby', KEYS[1], 'x')}",
  "return redis.call('get', {})",
  'return redis.call()',
  'x = 1',
  'return y',
  'return (',
  "return {_VERSION, redis.sha1hex(ARGV[1]), tonumber('ffffffffff', 16) + 0, tonumber('0x1ffffffff'), tonumber('z')}",
  `local t = cjson.decode('{"a":[1.5,null,"\\\\u00e9\\\\\\\\u00e9\xff"]}') return {tostring(t.a[1]), t.a[2] == cjson.null, t.a[3]}`,
  "local t = {3, 1, 2} table.sort(t) return {table.concat(t, ','), table.getn(t), ('a:b'):match('(.):(.)')}",
  "return coroutine.wrap(function() return redis.call('get', KEYS[1]) end)()",
]

const script = fc.oneof(
  fc.constantFrom(...SCRIPTS),
  fc.tuple(fc.constantFrom(...FORMS), sum).map(([form, text]) => form.replace(/\bN\b/g, text)),
)

const queueable = fc.oneof(
  { weight: 8, arbitrary: dataCommand(key) },
  { weight: 2, arbitrary: words('EVAL', script, '1', key, '5 1.25') },
  words(
    'EVAL',
    one('call pcall').map((call) => `return redis.${call}(unpack(ARGV))`),
    '3',
    '{t}a',
    '{t}b',
    '{t}\xff',
    dataCommand(tagged),
  ),
)

const transaction = fc
  .tuple(fc.array(queueable, { maxLength: 5 }), one('EXEC EXEC EXEC DISCARD'))
  .map(([commands, end]) => [['MULTI'], ...commands, [end]])

/**
 * Generates a transaction with WATCH. The watched key is set first, to avoid a known difference from Redis: the proxy's
 * WATCH does not notice if an absent key is created and deleted again.
 */
const watched = fc
  .tuple(fc.array(dataCommand(tagged), { maxLength: 2 }), transaction)
  .map(([between, rest]) => [['SET', '{t}a', '1'], ['WATCH', '{t}a'], ...between, ...rest])

/** Generates a series of commands on one hash, because commands on random keys rarely hit an existing field. */
const onOneHash = fc
  .tuple(value, fc.array(hashCommand(one('{t}a')), { maxLength: 8 }))
  .map(([first, rest]) => [['DEL', '{t}a'], ['HSET', '{t}a', 'a', first], ...rest, ['EXISTS', '{t}a']])

const single = fc.oneof(
  { weight: 12, arbitrary: queueable },
  { weight: 2, arbitrary: words('TTL PTTL', key) },
  words('INCRBYFLOAT', 'float', '1 0.5 -2.25 3e2 .125 x -Infinity nan'),
  words('KEYS', pattern),
  words('RENAME RENAMENX', key, key),
  words('DBSIZE EXEC DISCARD UNWATCH'),
  words('SELECT', '0 0 1'),
)

export const programs: fc.Arbitrary<string[][]> = fc
  .array(
    fc.oneof({ weight: 10, arbitrary: single.map((command) => [command]) }, transaction, watched, onOneHash),
    {
      maxLength: 40,
      size: 'max',
    },
  )
  .map((parts) => parts.flat())
