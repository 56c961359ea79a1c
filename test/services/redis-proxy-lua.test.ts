/**
 * Calls every Lua function that scripts can use in Redis 7.0, both in a real Redis and in the proxy. The two must
 * return the same values or must both fail, unless the proxy refuses the script and changes nothing. The texts of Lua's
 * errors are not compared.
 */

import { mkdtempSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { SeededRandom } from '../../src/kernel/random.ts'
import { createTestCluster, type TestCluster } from '../../src/testing/test-cluster.ts'
import { ServerProcess } from '../harness/databases/server-process.ts'
import { accepts } from '../harness/processes.ts'
import { type Answer, RespClient } from '../support/redis/resp-client.ts'
import { simulatedProxy } from '../support/redis/simulated-proxy.ts'
import { sized } from '../support/runner/test-size.ts'

const REDIS_PORT = 24_108
const SEED = 1

const words = (text: string): string[] => text.trim().split(/\s+/)
const NUMBERS = words(
  `0 1 2 3 -1 -2 2.5 -0.5 16 255 1/3 2^32+2 -2^32+1 2^53 2^63 1e300 1/0 -1/0 0/0 '2' '10' '4294967297'`,
)
/**
 * Large numbers to pass to Lua functions. They are never passed as a count, because such a count would keep Redis busy
 * for a long time.
 */
const LARGE = words('2^31-1 2^31 -2^31 3e9 1700000000123')
const TEXTS = words(
  String.raw`'' 'abcabc' 'b' '(b)(.)' '%' '[' '#' '0x1f' '-ff' '-0' '1e2' 'a\0b' '\200\255' '-A\32b\n' '\0327\32'`,
)
const OTHERS = words(
  `nil true false {} {3,1,2} {'a','b'} {a=1} {[1/3]=1} {err='x'} {err={}} {1,nil,3} cjson.null echo error coroutine.create(echo)`,
)
const VALUES = [...NUMBERS, ...LARGE, ...TEXTS, ...OTHERS]
const FORMATS = words('%d %5i %-8.3d %+d %012d %u %x %#X %#o %c %e %.3f %g %.17g %s %5.2s %q %% %z %100d')
const JSON_TEXTS =
  words(String.raw`[1,null] {"a":{"b":[]}} [1,] 01 +1 1. .5 -.5 1e 0x1F -inf Infinity nan nano 1e999 1-1 [01,"01"] tru
  "a\tb" "\\u00e9" "\\ud83d\\ude00" "\\ud83d" "\\u0000" "\\x" "a 12\0x 1\0 {"__proto__":1}`)

const REFUSED_NAMES =
  /^(bit|struct|cmsgpack|load|collectgarbage|gcinfo|__redis|string.dump|cjson.(new|..code_)|redis.(set_repl|acl_check_cmd|breakpoint|debug))/
const REFUSED_CALLS = /^(getmetatable,'|redis.setresp,3$|cjson.decode,('nan'|0\/0)$|redis.p?call,)/
/**
 * Matches calls of `table.insert` whose position does not fit in 32 bits. This file skips these calls, because the
 * proxy runs each of them until the script time limit. test/cluster/proxy/embedded.test.ts tests one such call.
 */
const STOPPED_CALLS = /^table.insert,.*,(-?2\^[^,]*|1e300|-?[01]\/0|'4294967297'),([^,]*|\{.*\})$/
/**
 * Matches the math functions whose results are rounded before comparison, because C libraries differ in their last bit.
 */
const ROUNDED_FUNCTIONS = /^math.(a?(sin|cos|tan)|exp|log|pow)/

const NAMES = `local names = {}
  for name, value in pairs(_G) do
    if type(value) ~= 'table' then names[#names + 1] = name
    elseif name ~= '_G' then for member in pairs(value) do names[#names + 1] = name .. '.' .. member end end
  end
  table.sort(names)
  return table.concat(names, ' ')`

/**
 * Returns a Lua script that makes the call. The script returns a text that describes the call's results and the final
 * state of the call's first argument.
 */
const scriptOf = (call: string): string => `
  local function echo(...) return ... end
  local function show(value)
    local kind = type(value)
    if kind == 'number' then return value ~= value and 'nan' or ('%.${ROUNDED_FUNCTIONS.test(call) ? 13 : 17}g'):format(value) end
    if kind == 'string' then return '"' .. value:gsub(': 0x%x+', '') .. '"' end
    if kind ~= 'table' then return kind == 'boolean' and tostring(value) or kind end
    local members = {}
    for key, member in pairs(value) do members[#members + 1] = show(key) .. '=' .. show(member) end
    table.sort(members)
    return '{' .. table.concat(members, ',') .. '}'
  end
  local function outcome(ok, ...)
    local first, second = ...
    if first == false and type(second) == 'string' then return 'caught' end
    return ok and select('#', ...) .. show({...}) or 'failed'
  end
  local function try(f, ...)
    if type(f) ~= 'function' then return show(f) end
    return outcome(pcall(f, ...)) .. show((...)) .. math.random()
  end
  math.randomseed(7)
  return try(${call})`

function callsOf(name: string, random: SeededRandom): string[] {
  const pick = (values: readonly string[]) => values[random.uint32() % values.length] ?? ''
  const isCounting = ['string.rep', 'table.insert', 'unpack'].includes(name)
  const values = VALUES.filter((value) => !(isCounting && LARGE.includes(value)))
  const usual = name.startsWith('string') ? TEXTS : /^(math|select|redis)/.test(name) ? NUMBERS : OTHERS
  const lists = [[], ...values.map((value) => [value])]
  for (let i = 0; i < sized(30, 300); i++) {
    const rest = Array.from({ length: 1 + (i % 3) }, () => pick(random.uint32() % 2 ? values : NUMBERS))
    lists.push([pick(i % 4 === 0 ? values : usual), ...rest])
  }
  for (const value of values) {
    if (name === 'string.format') lists.push(...FORMATS.map((format) => [`'${format}'`, value]))
    if (name === 'tonumber') lists.push([value, '16'], ["'11'", value])
    if (/^string.(sub|byte|find|match|gsub)/.test(name))
      lists.push(["'a2b2'", '2', value], ["'a2b2'", '2', '3', value])
    if (/^(table|unpack)/.test(name))
      lists.push(['{3,1,2}', value], ['{3,1,2}', '1', value], ['{3,1,2}', value, '2'])
    if (/^redis.p?call/.test(name) && value !== '0/0') lists.push(["'echo'", value])
  }
  if (name === 'cjson.decode') lists.push(...JSON_TEXTS.map((text) => [`'${text}'`]))
  return lists.map((list) => [name, ...list].join()).filter((call) => !STOPPED_CALLS.test(call))
}

const server = new ServerProcess({
  program: 'redis-server',
  args: ['--bind', '127.0.0.1', '--port', String(REDIS_PORT), '--save', ''],
  folder: mkdtempSync(join(tmpdir(), 'ringcache-redis-')),
  killSignal: 'SIGKILL',
  probe: async () => expect(await accepts(REDIS_PORT)).toBe(true),
})
let cluster: TestCluster
let proxy: RespClient
let redis: RespClient
let names: string[]

const evaluate = (client: RespClient, scripts: string[]): Promise<Answer[]> =>
  Promise.all(scripts.map((script) => client.send('EVAL', script, 0)))

beforeAll(async () => {
  await server.start()
  cluster = await createTestCluster({ seed: SEED })
  proxy = (await simulatedProxy(cluster)).connect()
  redis = new RespClient(connect(REDIS_PORT, '127.0.0.1'))
  names = words(String(await redis.send('EVAL', NAMES, 0)).slice(1))
  expect(names).toContain('math.random')
})
afterAll(() => Promise.all([cluster?.close(), server.stop()]))

it(`Lua functions give the same results as in Redis, even with missing or unusual arguments (seed ${SEED})`, async () => {
  const random = new SeededRandom(SEED)
  const differences: string[] = []
  for (const name of names.filter((name) => !REFUSED_NAMES.test(name) && !name.includes('REDIS_VERSION'))) {
    const calls = callsOf(name, random)
    const theirs = await evaluate(redis, calls.map(scriptOf))
    expect(theirs.filter((answer) => answer[0] !== '$')).toEqual([])
    const ours: Answer[] = []
    // Send only 50 scripts at a time, to stay within the proxy's time limit for scripts. All scripts of a pipeline
    // count against the same limit here, because virtual time does not advance during the pipeline.
    for (let i = 0; i < calls.length; i += 50)
      ours.push(...(await cluster.run(evaluate(proxy, calls.slice(i, i + 50).map(scriptOf)))))
    for (const [i, call] of calls.entries())
      if (ours[i] !== theirs[i] && !(REFUSED_CALLS.test(call) && ours[i]?.includes('does not support')))
        differences.push(`${call} gives ${ours[i]} instead of ${theirs[i]}`)
  }
  expect(differences).toEqual([])
})

it('the proxy defines no Lua global or library member that Redis lacks', async () => {
  const ours = words(String(await cluster.run(proxy.send('EVAL', NAMES, 0))).slice(1))
  expect(ours).toEqual(names.filter((name) => ours.includes(name) || !REFUSED_NAMES.test(name)))
})

it('a script that uses an unsupported Lua feature is refused and changes nothing, even under pcall', async () => {
  const uses = [
    ...names.filter((name) => REFUSED_NAMES.test(name)).flatMap((name) => [`${name}()`, `_G.${name}()`]),
    ...words(`getmetatable('') getmetatable(_G) redis.setresp(3) redis.pcall('sadd') cjson.decode('nan')
      cjson.decode(('['):rep(99)..(']'):rep(99))`),
  ]
  for (const use of uses) {
    const script = `redis.call('set', KEYS[1], 1) pcall(function() ${use} end)`
    expect(await cluster.run(proxy.send('EVAL', script, 1, 'k')), use).toMatch(/^-ERR .* does not support/)
  }
  expect(await cluster.run(proxy.send('GET', 'k'))).toBe('nil')
})

it('two proxies generate different random numbers, even after earlier scripts have set the same seed', async () => {
  const clients = [proxy, (await simulatedProxy(cluster, 'other')).connect()]
  const scripts = ['math.randomseed(1)', 'return math.random(1e9)']
  const [first, second] = await cluster.run(Promise.all(clients.map((client) => evaluate(client, scripts))))
  expect(first).not.toEqual(second)
})
