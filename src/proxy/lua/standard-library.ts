/**
 * The part of the sandbox that makes Lua's standard library behave as in Redis. There are two differences to correct: a
 * C `long` has 32 bits in WebAssembly but 64 in Redis, and Redis has its own random number generator.
 *
 * This Lua code uses the sandbox's function `hosted`, and defines `modf`, `toNumber` and `randomHigh`.
 */

/**
 * Returns Lua code that wraps the library function at `path`. The wrapper uses `convert` to reduce the arguments at
 * positions `first` to `last` to 32 bits. If they all fit already, the wrapper passes them on without copying.
 */
function narrowing(path: string, convert: 'clamped' | 'int32', first: number, last = first): string {
  const name = path.split('.').at(-1)
  const fit = ['a', 'b', 'c', 'd']
    .slice(first - 1, last)
    .map((arg) => `(not ${arg} or small[${arg}] or fits(${arg}))`)
  // The wrappers use fixed parameters, which are faster than varargs. `select` needs varargs, because it is the only
  // function that distinguishes nil from an absent argument.
  const args = name === 'select' ? 'a, ...' : 'a, b, c, d'
  return `do
    local ${name} = ${path}
    ${path} = function(${args})
      if ${fit.join(' and ')} then return ${name}(${args}) end
      return ${name}(converted(${convert}, ${first}, ${last}, ${args}))
    end
  end`
}

export const STANDARD_LIBRARY: string = `
local char, find, format, gsub, modf = string.char, string.find, string.format, string.gsub, math.modf

local small = { ['#'] = true }
for i = -8, 1024 do small[i] = true end
local function fits(value)
  value = tonumber(value)
  return not value or value > -2^31 and value < 2^31
end

-- Casts as on x86, where every number beyond 64 bits becomes the lowest one.
local function int64(number) return number > -2^63 and number < 2^63 and modf(number) or -2^63 end
local function int32(number) return (int64(number) % 2^32 + 2^31) % 2^32 - 2^31 end
local function clamped(number) return math.max(-2^30, math.min(2^30, int64(number))) end

local function converted(convert, first, last, ...)
  local args = {...}
  for i = first, last do
    if not fits(args[i]) then args[i] = convert(tonumber(args[i])) end
  end
  return unpack(args, 1, select('#', ...))
end

-- table.insert needs no check, because a position beyond 32 bits makes it run into the time limit, which is a refusal.
${narrowing('string.sub', 'clamped', 2, 3)}
${narrowing('string.byte', 'clamped', 2, 3)}
${narrowing('string.find', 'clamped', 3)}
${narrowing('string.match', 'clamped', 3)}
${narrowing('string.gsub', 'int32', 4)}
${narrowing('string.rep', 'int32', 2)}
${narrowing('table.concat', 'int32', 3, 4)}
${narrowing('table.remove', 'int32', 2)}
${narrowing('math.ldexp', 'int32', 2)}
${narrowing('_G.unpack', 'int32', 2, 3)}
${narrowing('_G.select', 'int32', 1)}
function string.char(...)
  local first, second = ...
  if small[first] and not second then return char(...) end
  return char(converted(int32, 1, select('#', ...), ...))
end

-- This C library leaves the exponent of an infinity or NaN undefined.
local frexp = math.frexp
function math.frexp(...)
  local fraction, exponent = frexp(...)
  return fraction, fraction * 0 == 0 and exponent or 0
end

local formatInteger, parseInteger = hosted('formatInteger'), hosted('parseInteger')
function string.format(text, ...)
  local args, i = {...}, 0
  text = gsub(text, '%%([-+ #%d.]*)(.)', function(flags, kind)
    if kind == '%' then return end
    i = i + 1
    local number = find(kind, '[diouxX]') and tonumber(args[i])
    if not number or number >= 0 and number < 2^31 then return end
    args[i] = formatInteger(flags, kind, number)
    return '%s'
  end)
  return format(text, unpack(args, 1, select('#', ...)))
end

local function toNumber(...)
  local text, base = ...
  if base == nil or not tonumber(base) then return tonumber(...) end
  base = int32(tonumber(base))
  local number = tonumber(text, base)
  return number and base ~= 10 and parseInteger(tostring(text), base) or number
end

local function integerArgument(name, position, value)
  if small[value] and value ~= '#' then return value end
  local number = tonumber(value)
  if number then return int32(number) end
  error(format("bad argument #%d to '%s' (number expected, got %s)", position, name, type(value)), 3)
end

-- The generator lrand48 of POSIX. Its state is kept in two halves of 24 bits, so that all products are exact.
local randomHigh, randomLow
local randomState = hosted('randomState')
function math.randomseed(seed)
  seed = integerArgument('randomseed', 1, seed) % 2^32
  randomHigh, randomLow = (seed - seed % 256) / 256, seed % 256 * 2^16 + 0x330e
end
function math.random(...)
  if not randomHigh then randomHigh, randomLow = unpack(randomState()) end
  local low = randomLow * 0xece66d + 11
  randomHigh = (randomHigh * 0xece66d + randomLow * 0x5de + (low - low % 2^24) / 2^24) % 2^24
  randomLow = low % 2^24
  local fraction = (randomHigh * 2^7 + (randomLow - randomLow % 2^17) / 2^17) % (2^31 - 1) / (2^31 - 1)
  local count, least, most = select('#', ...), ...
  if count == 0 then return fraction end
  if count > 2 then error('wrong number of arguments', 2) end
  least = integerArgument('random', 1, least)
  if count == 1 then least, most = 1, least else most = integerArgument('random', 2, most) end
  if least > most then error(format("bad argument #%d to 'random' (interval is empty)", count), 2) end
  local offset = fraction * ((most - least + 1 + 2^31) % 2^32 - 2^31)
  return offset - offset % 1 + least
end
`
