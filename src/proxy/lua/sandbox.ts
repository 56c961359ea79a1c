/**
 * The Lua code that runs a script. It receives the host function, and returns `run(script, KEYS, ARGV)`.
 *
 * A script sees only the names listed here. It gets its own copy of each library, and no function that reaches an
 * environment or loads code, so it can leave nothing behind for the next script. The libraries for files, processes and
 * debugging are never opened.
 */

export const SANDBOX = `
local host = ...
local format, tonumber = string.format, tonumber
getmetatable('').__metatable = false
string.dump = nil

local function hosted(name)
  return function(...)
    local result = host(name, ...)
    if result.err then error(result.err, 2) end
    return result.value
  end
end

-- A C long has 32 bits in WebAssembly and 64 in Redis, so the host converts larger integers.
local formatInteger, parseInteger = hosted('formatInteger'), hosted('parseInteger')
function string.format(text, ...)
  local args, i = {...}, 0
  text = string.gsub(text, '%%([-+ #%d.]*)(.)', function(flags, kind)
    if kind == '%' then return end
    i = i + 1
    local number = kind:find('[diouxX]') and tonumber(args[i])
    if not number or number >= 0 and number < 2^31 then return end
    args[i] = formatInteger(flags, kind, number)
    return '%s'
  end)
  return format(text, unpack(args, 1, select('#', ...)))
end

local function plainErrors(ok, ...)
  local failure = ...
  if not ok and type(failure) == 'table' and failure.err then return false, failure.err end
  return ok, ...
end

local shared = {
  _VERSION = _VERSION, assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs, next = next,
  pairs = pairs, rawequal = rawequal, rawget = rawget, rawset = rawset, select = select, setmetatable = setmetatable,
  tostring = tostring, type = type, unpack = unpack, xpcall = xpcall,
  coroutine = coroutine, math = math, string = string, table = table,
  pcall = function(...) return plainErrors(pcall(...)) end,
  tonumber = function(text, base)
    local number = tonumber(text, base)
    return number and base and base ~= 10 and parseInteger(tostring(text), base) or number
  end,
  cjson = { encode = hosted('encodeJson'), decode = hosted('decodeJson'), null = host('null').value },
  redis = {
    call = function(...)
      local reply = host('call', ...).value
      if type(reply) == 'table' and reply.err then error(reply) end
      return reply
    end,
    pcall = hosted('call'),
    sha1hex = function(text) return host('sha1', tostring(text)).value end,
    status_reply = function(text) return { ok = text } end,
    error_reply = function(text)
      text = text:gsub('^%-', '')
      return { err = text:find(' ') and text or 'ERR ' .. text }
    end,
    setresp = function(version) if version ~= 2 then host('refuse', 'redis.setresp(3)') end end,
    replicate_commands = function() return true end,
    log = function() end,
    REDIS_VERSION = '7.0.0', REDIS_VERSION_NUM = 0x070000,
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  },
}

local refused = {}
for name in string.gmatch('bit struct cmsgpack load loadstring getfenv setfenv collectgarbage gcinfo', '%S+') do
  refused[name] = true
end

local globals = {
  __metatable = false,
  __newindex = function() error('Attempt to modify a readonly table', 2) end,
  __index = function(own, name)
    if refused[name] then host('refuse', name) end
    local value = shared[name]
    if value == nil then error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2) end
    if type(value) == 'table' then
      value = {}
      for key, member in pairs(shared[name]) do value[key] = member end
    end
    rawset(own, name, value)
    return value
  end,
}

return function(source, keys, args)
  local script, problem = loadstring(source, '@user_script')
  if not script then return { invalid = problem } end
  if not keys then return {} end
  local own = { KEYS = keys, ARGV = args }
  own._G = own
  local ok, result = pcall(setfenv(script, setmetatable(own, globals)))
  if ok then return { value = result } end
  return { failure = type(result) == 'table' and rawget(result, 'err') or 'ERR ' .. tostring(result) }
end
`
