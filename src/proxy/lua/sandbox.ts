/**
 * The Lua source of the sandbox in which scripts run. This code takes a function for calling into JavaScript (`host`),
 * and returns the function `run(script, KEYS, ARGV)`.
 *
 * A script sees only the globals listed here, and gets its own copy of each library. It has no functions for accessing
 * environments or loading code. A script therefore cannot leave any state behind for the next script. The libraries for
 * files, processes and debugging are never opened.
 */

import { STANDARD_LIBRARY } from './standard-library.ts'

export const SANDBOX: string = `
local host = ...
local select, tonumber, tostring, type, unpack = select, tonumber, tostring, type, unpack
local null = host('null').value
local hidden = {}
getmetatable('').__metatable = hidden

local function hosted(name)
  return function(...)
    local result = host(name, ...)
    if result.err then error(result.err, 0) end
    return result.value
  end
end

${STANDARD_LIBRARY}

local refuse, sha1, encodeJson, decodeJson = hosted('refuse'), hosted('sha1'), hosted('encodeJson'), hosted('decodeJson')
local function refusing(name) return function() refuse(name) end end
string.dump = refusing('string.dump')

local function isText(value) return type(value) == 'string' or type(value) == 'number' end

local function onlyArgument(...)
  if select('#', ...) ~= 1 then error('wrong number of arguments', 3) end
  return ...
end

local function replying(reply)
  return function(...)
    if select('#', ...) == 1 and type(...) == 'string' then return reply(...) end
    return { err = 'ERR wrong number or type of arguments' }
  end
end

local function plainErrors(ok, ...)
  local failure = ...
  if ok or type(failure) ~= 'table' then return ok, ... end
  if isText(failure.err) then return false, failure.err end
  return false, failure, failure.err
end

local shared = {
  _VERSION = _VERSION, assert = assert, error = error, ipairs = ipairs, next = next,
  pairs = pairs, rawequal = rawequal, rawget = rawget, rawset = rawset, select = _G.select, setmetatable = setmetatable,
  type = type, unpack = _G.unpack, xpcall = xpcall,
  coroutine = coroutine, math = math, string = string, table = table,
  pcall = function(f, ...) return plainErrors(pcall(f, ...)) end,
  tonumber = toNumber,
  tostring = function(...) if ... == null then return 'userdata: (nil)' end return tostring(...) end,
  getmetatable = function(...)
    local metatable = getmetatable(...)
    if metatable == hidden then refuse('the metatables of strings and of _G') end
    return metatable
  end,
  cjson = {
    encode = function(...)
      local kind = type(onlyArgument(...))
      if kind == 'function' or kind == 'thread' then error('Cannot serialise ' .. kind .. ': type not supported', 2) end
      return encodeJson(...)
    end,
    decode = function(...)
      if not isText(onlyArgument(...)) then error("bad argument #1 to 'decode' (string expected)", 2) end
      return decodeJson(tostring(...))
    end,
    null = null, _NAME = 'cjson', _VERSION = '2.1.0',
  },
  redis = {
    call = function(...)
      local reply = host('call', ...)
      if type(reply) == 'table' and reply.err then error(reply) end
      return reply
    end,
    pcall = function(...) return host('call', ...) end,
    sha1hex = function(...) return sha1(isText(onlyArgument(...)) and tostring(...) or '') end,
    status_reply = replying(function(text) return { ok = text } end),
    error_reply = replying(function(text)
      text = text:match('^%-?(%Z*)')
      local code, message = text:match('^([^ ]*) (.*)')
      return { err = (code or 'ERR') .. ' ' .. (message or text):match('^[\\r\\n]*(.-)[\\r\\n]*$') }
    end),
    setresp = function(...)
      local version = modf(tonumber(onlyArgument(...)) or 0)
      if version == 3 then refuse('redis.setresp(3)') end
      if version ~= 2 then error({ err = 'ERR RESP version must be 2 or 3.' }) end
    end,
    replicate_commands = function() return true end,
    log = function(level, ...)
      if select('#', ...) == 0 then error({ err = 'ERR redis.log() requires two arguments or more.' }) end
      level = tonumber(level)
      if not (level and level > -1 and level < 4) then error({ err = 'ERR Invalid debug level.' }) end
    end,
    REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
    REDIS_VERSION = '7.0.0', REDIS_VERSION_NUM = 0x070000,
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  },
}

for path in string.gmatch([[
  redis.set_repl redis.acl_check_cmd redis.breakpoint redis.debug cjson.new cjson.decode_invalid_numbers cjson.decode_max_depth
  cjson.encode_invalid_numbers cjson.encode_keep_buffer cjson.encode_max_depth cjson.encode_number_precision cjson.encode_sparse_array
]], '%S+') do
  shared[path:match('^%a+')][path:match('[^.]+$')] = refusing(path)
end

local refused = {}
for name in string.gmatch('bit struct cmsgpack load loadstring collectgarbage gcinfo __redis__err__handler', '%S+') do
  refused[name] = refusing(name)
end

-- Globals are copied at their first use, but a script that has _G can also find them with pairs and rawget.
local function filled(own)
  for name in pairs(shared) do rawset(own, name, own[name]) end
  for name, use in pairs(refused) do rawset(own, name, setmetatable({}, { __index = use, __call = use })) end
  return rawset(own, '_G', own)
end

local globals = {
  __metatable = hidden,
  __newindex = function() error('Attempt to modify a readonly table', 2) end,
  __index = function(own, name)
    if refused[name] then refuse(name) end
    if name == '_G' then return filled(own) end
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

-- By source. The collector empties it, so it takes no memory from a script.
local compiled = setmetatable({}, { __mode = 'v' })

return function(source, keys, args)
  local script, problem = compiled[source]
  if not script then script, problem = loadstring(source, '@user_script') end
  if not script then return { invalid = problem } end
  compiled[source] = script
  -- A seed ends with its script. Otherwise, all proxies that have run that script would go on with the same numbers.
  randomHigh = nil
  if not keys then return {} end
  local own = { KEYS = keys, ARGV = args }
  local ok, result = pcall(setfenv(script, setmetatable(own, globals)))
  if ok then return { value = result } end
  return { failure = type(result) == 'table' and rawget(result, 'err') or 'ERR ' .. tostring(result) }
end
`
