/**
 * Runs the test suites of other projects against the Redis proxy. A test may fail only for a reason that
 * docs/reference/redis-proxy.md documents.
 */

import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { after, test } from 'node:test'

const { startProxiedCluster } = await import(
  `${process.env.RINGCACHE_CHECKOUT}/test/packages/proxied-cluster.mjs`
)

const SOURCES = ['django==5.2.20', 'django_redis==7.0.0', 'redis==8.2.1']
const TOOLS = [
  'pytest==9.*',
  'pytest-asyncio',
  'pytest-mock',
  'pytest-timeout',
  'pytest-xdist',
  'msgpack',
  'packaging',
]
const PYTHON = resolve('venv/bin/python')

const REFUSAL = /the ringcache proxy (has no|does not)|must be in one partition/
/**
 * The tests that are expected to fail, each with the reason. Tests whose error message matches `REFUSAL` need no entry
 * here.
 */
const DIFFERENCES = {
  test_expiretime: 'an expiry is at most 100 years away',
  test_pexpiretime: 'an expiry is at most 100 years away',
}
const COMMANDS =
  'append|binary|dbsize|decr|decrby|delete|delitem|echo|exists|p?expire(at|time)?|get(del|ex|item|range|set)?|h(del|exists|m?get|getall|incrby(float)?|keys|len|m?set|randfield|scan|setnx|strlen|vals)|incr(by|byfloat)?|keys|mget|mset|persist|ping|p?setex|p?ttl|rename(nx)?|scan|set(nx|range)?|strlen|substr|time|type|unlink'

execFileSync('python3', ['-m', 'venv', 'venv'])
const pip = (...args) =>
  execFileSync(PYTHON, ['-m', 'pip', '--disable-pip-version-check', '--quiet', ...args])
pip('install', '--no-compile', ...SOURCES, ...TOOLS)
pip('download', '--no-deps', '--no-binary', 'django,django-redis,redis', ...SOURCES)
const [django, djangoRedis, redisPy] = SOURCES.map((source) => source.replace('==', '-'))
for (const folder of [django, djangoRedis, redisPy]) execFileSync('tar', ['-xzf', `${folder}.tar.gz`])

const cluster = await startProxiedCluster()
after(() => cluster.stop())

function run(program, args, cwd, variables = {}) {
  const env = {
    ...process.env,
    NO_COLOR: '1',
    REDIS_URL: cluster.url,
    PYTHONPATH: resolve('.'),
    ...variables,
  }
  return spawnSync(program, args, { cwd, env, encoding: 'utf8', maxBuffer: 1 << 26 }).output.join('')
}

function pytest(folder, selected, args, passedMin) {
  const file = resolve(`${folder}.jsonl`)
  const flags = '-m pytest -p proxy_plugin -o addopts= -o log_cli=false --tb=short --timeout 60'.split(' ')
  writeFileSync(file, '')
  const output = run(PYTHON, [...flags, ...args], folder, { SELECTED: selected, OUTCOMES: file })
  const outcomes = readFileSync(file, 'utf8').split('\n').filter(Boolean).map(JSON.parse)
  const failed = outcomes.filter(({ failure }) => failure !== '')
  const passed = outcomes.length - failed.length
  console.log(`> ${folder}: ${passed} tests pass, and ${new Set(failed.map(({ name }) => name)).size} fail`)
  assert.deepEqual(
    failed.filter(({ name, failure }) => !REFUSAL.test(failure) && !DIFFERENCES[name.split('::').at(-1)]),
    [],
  )
  assert.ok(passed >= passedMin, output.slice(-3000))
}

test("Keyv's test suite passes against the proxy", () => {
  assert.match(run('node_modules/.bin/vitest', ['run']), /Tests +42 passed \(42\)/)
})

test("Django's Redis cache tests pass against the proxy", () => {
  const output = run(
    PYTHON,
    'tests/runtests.py cache.tests.RedisCacheTests --settings proxy_settings --parallel 1'.split(' '),
    django,
  )
  const [, ran, skipped] = /^Ran (\d+) tests.*\n\nOK \(skipped=(\d+)\)/m.exec(output) ?? []
  assert.equal(ran - skipped, 59, output)
})

test('the tests of django-redis pass against the proxy, apart from documented differences', () => {
  const settings = `${djangoRedis}/tests/settings/sqlite.py`
  writeFileSync(settings, readFileSync(settings, 'utf8').replaceAll('redis://127.0.0.1:6379', cluster.url))
  const files = ['backend', 'session', 'cache_options'].map((name) => `tests/test_${name}.py`)
  // Run only the tests with the base `sqlite` settings, and skip variants such as `sqlite_sharding`.
  pytest(djangoRedis, '^(?!.*sqlite_)', files, 108)
})

test('the selected tests of redis-py pass against the proxy, apart from documented differences', () => {
  run(PYTHON, ['-c', `import redis; redis.from_url('${cluster.url}').flushall()`])
  const files = ['commands', 'pipeline', 'encoding', 'pubsub', 'lock', 'scripting'].map(
    (name) => `tests/test_${name}.py`,
  )
  const selected = `TestRedisCommands::test_(${COMMANDS})(_|$)|::TestPipeline::|test_(encoding|lock|scripting).py|TestPubSub(SubscribeUnsubscribe|Messages|AutoDecoding|Pings)::(?!.*(shard|ssubscribe|sunsubscribe))`
  const urls = ['--redis-url', `${cluster.url}/0`, '--redis-mod-url', `${cluster.url}/0`]
  pytest(
    redisPy,
    selected,
    [...files, ...urls, '--protocol', '3', '-m', 'not onlycluster and not redismod'],
    254,
  )
})
