/**
 * The command sequences that real applications send to Redis, according to their source code. The Lua scripts are our
 * own, but make the same calls with the same kinds of arguments as the originals. A command is either a string of
 * space-separated words or an array of words.
 */

export type Replay = readonly (string | readonly string[])[]

/** A value that is not valid UTF-8, and is too large for an atomic change of several keys. */
const PAGE = '\x00\xff\x80page'.repeat(20_000)
/** Enough ids to put keys in every partition, and to fill several pages of a scan. */
const IDS = Array.from({ length: 300 }, (_, i) => i)

const STORE_ENTRY = `
  local key, absolute, sliding, seconds, data = KEYS[1], unpack(ARGV)
  redis.call('HSET', key, 'absexp', absolute, 'sldexp', sliding, 'data', data)
  if tonumber(seconds) >= 0 then redis.call('EXPIRE', key, seconds) end
  return 1`

const TAKE_SLOT = `
  local key, now, second, length, slots = KEYS[1], unpack(ARGV)
  local function field(name) return redis.call('HGET', key, name) end
  if redis.call('EXISTS', key) == 1 and field('start') <= now and now <= field('end') then
    local taken = redis.call('HINCRBY', key, 'count', 1)
    return {taken <= tonumber(slots), field('end'), slots - field('count')}
  end
  redis.call('HMSET', key, 'start', second, 'end', second + length, 'count', 1)
  return {redis.call('EXPIRE', key, 2 * length), second + length, slots - 1}`

const CLEAR_NAMESPACE = `
  local found = redis.call('KEYS', 'api:users:*')
  for at = 1, #found do redis.call('DEL', found[at]) end`

/**
 * Returns a script that deletes the keys matching `pattern`. The script imitates two habits of WordPress: it passes the
 * SCAN cursor as a number, and uses KEYS for the names of the cache groups to keep.
 */
const flush = (pattern: string): string => `
  local function isKept(key)
    for _, group in ipairs(KEYS) do if key:find(group, 2) then return true end end
  end
  local deleted, cursor = 0
  while cursor ~= 0 do
    local following, keys = unpack(redis.call('SCAN', cursor or 0, 'MATCH', '${pattern}'))
    for _, key in ipairs(keys) do
      if not isKept(key) then deleted = deleted + redis.call('del', key) end
    end
    cursor = tonumber(following)
  end
  return deleted`

/**
 * A token bucket script whose token count deliberately ignores the time. Redis and the proxy thus reply identically
 * even if they run the script in different seconds.
 */
const TAKE_TOKENS = `
  redis.replicate_commands()
  local perSecond, burst, givenSecond, wanted = unpack(ARGV)
  local second = tonumber(givenSecond) or redis.call('TIME')[1]
  local stored = {}
  for at, key in ipairs(KEYS) do stored[at] = tonumber(redis.call('get', key)) end
  assert(second - (stored[2] or 0) >= 0)
  local left = (stored[1] or burst) - wanted
  for at, value in ipairs({math.max(left, 0), second}) do
    redis.call('setex', KEYS[at], math.floor(2 * burst / perSecond), value)
  end
  return {left < 0 and 0 or 1, math.max(left, 0)}`

/**
 * A script that runs one command on the key, and then runs a second command only if the first gave the expected reply.
 */
const CHECK_THEN_CHANGE = `
  local check, expected, change = unpack(ARGV)
  if tostring(redis.call(check, KEYS[1])) ~= expected then return 0 end
  return redis.call(change, KEYS[1], unpack(ARGV, 4))`

const changeLock = (words: string): string[] => [
  'EVAL',
  CHECK_THEN_CHANGE,
  '1',
  'lock/a',
  ...words.split(' '),
]

export const REPLAYS: Record<string, Replay> = {
  'the distributed cache of ASP.NET Core': [
    'CLIENT SETNAME web(SE.Redis)',
    'GET __Booksleeve_TieBreak',
    'ECHO \x00\xff',
    'HMGET page absexp sldexp data',
    `HMSET page absexp -1 sldexp 12000000000 data ${PAGE}`,
    'EXPIRE page 1200',
    // Earlier versions of ASP.NET Core write an entry with a script.
    ['EVAL', STORE_ENTRY, '1', 'other', '639000000000000001', '-1', '1200', PAGE],
    ...['page', 'other'].flatMap((key) => [
      `HMGET ${key} absexp sldexp data`,
      `HMGET ${key} absexp sldexp`,
      `TTL ${key}`,
      `UNLINK ${key}`,
    ]),
  ],
  'the cache of Drupal': [
    'GET render:_redis_last_delete_all',
    'HGETALL render:0',
    ...IDS.flatMap((id) => [
      'MULTI',
      `HMSET render:${id} cid ${id} created 1800000000.125 expire -1 tags node:1 valid 1 checksum 0 data ${id < 3 ? PAGE : id} serialized 0`,
      `EXPIRE render:${id} 31536000`,
      'EXEC',
    ]),
    'HGET render:0 valid',
    'HSET render:0 valid 0',
    'TTL render:0',
    ...['MULTI', 'INCR cachetags:node:1', 'INCR cachetags:node_list', 'EXEC'],
    'MGET cachetags:node:1 cachetags:node:2',
    'DEL render:2 render:3',
    ...['MULTI', ...IDS.map((id) => `HGETALL render:${id}`), 'EXEC'],
  ],
  'the Redis throttle of Laravel': [
    ...[0, 1, 2, 3, 601, 602].map((elapsed) => {
      const second = 1_800_000_000 + elapsed
      return ['EVAL', TAKE_SLOT, '1', 'login', `${second}.25`, `${second}`, '600', '2']
    }),
    'TTL login',
    'DEL login',
  ],
  'the cache of LangChain': [
    'HGETALL prompt',
    ...['MULTI', 'HSET prompt 0 {"text":"yes"} 1 {"text":"no"}', 'EXPIRE prompt 3600', 'EXEC'],
    'HGETALL prompt',
    'TTL prompt',
    'FLUSHDB',
  ],
  'fastapi-cache': [
    ...IDS.map((id) => `SET api:users:${id} {} EX 3600`),
    'SET api:items:1 {}',
    ['EVAL', CLEAR_NAMESPACE, '0'],
    ...['users', 'items'].flatMap((name) => ['MULTI', `TTL api:${name}:1`, `GET api:${name}:1`, 'EXEC']),
  ],
  'the cache and file locks of Nextcloud': [
    ...IDS.map((id) => `SETEX app/${id} 86400 {"id":${id}}`),
    ...['GET app/0', 'EXISTS app/0', 'UNLINK app/0', 'KEYS app/*'],
    ['DEL', ...IDS.map((id) => `app/${id}`)],
    // Two readers share a lock, and the last remaining reader turns it into an exclusive lock.
    ...['INCRBY lock/a 1', 'INCRBY lock/a 1', 'EXPIRE lock/a 3600', 'SET lock/a 0 NX EX 86400'],
    ...['get 0 set "exclusive"', 'exists 1 decrby 1', 'get 1 expire 600'].map(changeLock),
    'TTL lock/a',
    ...['get 1 set "exclusive"', 'get 1 del'].map(changeLock),
    'GET lock/a',
    ...['get "exclusive" del', 'exists 1 decrby 1'].map(changeLock),
  ],
  'the rate limiter of Spring Cloud Gateway': [
    ...['ada', 'ada', 'bob', 'ada'].map((user) => {
      const keys = ['tokens', 'timestamp'].map((name) => `request_rate_limiter.{${user}}.${name}`)
      return ['EVAL', TAKE_TOKENS, '2', ...keys, '1', '500', '', '200']
    }),
    'GET request_rate_limiter.{ada}.tokens',
    'TTL request_rate_limiter.{ada}.timestamp',
  ],
  'the response cache of LiteLLM': [
    ...['PING', 'GET chat:0', `SET chat:0 ${PAGE} EX 600`, 'GET chat:0', 'TTL chat:0'],
    ...IDS.map((id) => `SET embedding:${id} [0.5,${id}] EX 600`),
    ['MGET', 'absent', ...IDS.map((id) => `embedding:${id}`)],
    'DEL chat:0 embedding:0',
  ],
  'the remote cache of Grafana': [
    ...['SELECT 1', 'GET user', `SET user ${PAGE} ex 3600`, 'SET token secret px 3600500'],
    ...['GET user', 'TTL token', 'DEL user', 'GET user'],
  ],
  'the object cache of WordPress': [
    ...IDS.map((id) => `SET a:posts:${id} post`),
    `SET a:options:alloptions ${PAGE} NX`,
    'SETEX a:carts:1 3600 cart',
    'SET b:posts:1 post NX EX 3600',
    ['EVAL', flush('a:posts:**'), '0'],
    'MGET a:posts:1 a:options:alloptions',
    ['EVAL', flush('a:*'), '3', ':carts:', ':orders:', ':users:'],
    'KEYS *',
    ['EVAL', flush('a:*'), '0'],
  ],
  'the sessions of Magento': [
    'SELECT 2',
    ...['cart', PAGE, 'order'].flatMap((data) => [
      'HINCRBY sess_1 lock 1',
      'HMGET sess_1 data writes',
      'HMSET sess_1 pid web|7 lock 1 req /cart',
      'EXPIRE sess_1 21600',
      // A second request waits for the lock.
      ...['HINCRBY sess_1 lock 1', 'HINCRBY sess_1 wait 1', 'HINCRBY sess_1 wait -1'],
      'TTL sess_1',
      'HGET sess_1 pid',
      'SELECT 2',
      `HMSET sess_1 data ${data} lock 0`,
      'HINCRBY sess_1 writes 1',
      'EXPIRE sess_1 3600',
    ]),
    'UNLINK sess_1',
  ],
}
