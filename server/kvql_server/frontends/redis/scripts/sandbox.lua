-- Run the scripts that the server sends, with the libraries and conversions of Redis.
--
-- Both sides write the Redis protocol. The server sends {SHA1, source or nil, protocol version, KEYS, ARGV}; version 0
-- only compiles. This side sends lists of strings: "call2" or "call3" with a command, or "sha1" with a text, which the
-- server answers; at the end "done" with the encoded reply, or "failed" with an error.
--
-- Scripts see only the table `globals`. Never put `io`, `os`, `debug`, `python`, `getfenv` or `setfenv` there.

local seed, cjson_source, cmsgpack_source, bit_source = ...
local input, output, exit, getinfo = io.stdin, io.stdout, os.exit, debug.getinfo
local concat, format, gsub, sub = table.concat, string.format, string.gsub, string.sub
local type, rawget, select, tonumber, pcall = type, rawget, select, tonumber, pcall

local OUT_OF_MEMORY = 3 -- the exit code that process.py knows
local NO_MEMORY = "not enough memory"
local DEPTH_MAX = 1000
local GARBAGE_KIB = 8192
local SCRIPT = "@user_script"
local READ_ONLY = "Attempt to modify a readonly table"

-- ── the server ───────────────────────────────────────────────────────────────────────────────────────────────────────

local script_version = 2 -- chosen by redis.setresp

local function receive()
  local line = input:read("*l") or exit(0)
  local kind, text = sub(line, 1, 1), sub(line, 2, -2)
  if kind == ":" then
    return tonumber(text)
  elseif kind == "+" then
    return { ok = text }
  elseif kind == "-" then
    return { err = text }
  elseif kind == "_" then
    return nil
  elseif kind == "," then
    return { double = tonumber(text) }
  end
  local count = tonumber(text)
  if count < 0 then
    return false
  elseif kind == "$" then
    local value = count > 0 and input:read(count) or ""
    input:read(2)
    return value
  end
  local items = {}
  if kind == "~" then
    for _ = 1, count do
      items[receive()] = true
    end
    return { set = items }
  end
  for at = 1, count do
    local key = kind == "%" and receive() or at
    items[key] = receive()
  end
  return kind == "%" and { map = items } or items
end

local function send(kind, words)
  output:write("*", #words + 1, "\r\n$", #kind, "\r\n", kind, "\r\n")
  for at = 1, #words do
    output:write("$", #words[at], "\r\n", words[at], "\r\n")
  end
  output:flush()
end

local function exchange(kind, words)
  send(kind, words)
  return receive()
end

-- A script must not catch an error in the middle of a message, because the beginning of the next would be unknown.
local function ask(kind, words)
  local ok, reply = pcall(exchange, kind, words)
  if not ok then
    exit(reply == NO_MEMORY and OUT_OF_MEMORY or 1)
  end
  return reply
end

-- ── the reply of a script ────────────────────────────────────────────────────────────────────────────────────────────

local function one_line(text)
  return (gsub(text, "[\r\n%z]", " "))
end

local function bulk(text)
  return "$" .. #text .. "\r\n" .. text .. "\r\n"
end

-- Return the shortest text that is read as the same number, in the notation of Redis 7.2.
local function number_text(number)
  local size = math.abs(number)
  if number % 1 == 0 and size <= 2 ^ 62 then
    return format("%.0f", number)
  elseif number ~= number or size == math.huge then
    return number ~= number and "nan" or tostring(number)
  end
  local text
  for decimals = size < 1e-307 and 0 or 14, 16 do -- only the smallest numbers have fewer than 15 exact digits
    text = format("%." .. decimals .. "e", size)
    if tonumber(text) == size then
      break
    end
  end
  local first, rest, exponent = text:match("(%d)%.?(%d-)0*e(.*)")
  exponent = tonumber(exponent)
  local zeros = exponent - #rest
  if zeros >= 0 and zeros < 8 then
    text = first .. rest .. ("0"):rep(zeros)
  elseif zeros >= 0 or (zeros < -6 and math.abs(exponent) > 3) then
    text = format("%s%s%se%+d", first, rest == "" and "" or ".", rest, exponent)
  elseif exponent < 0 then
    text = "0." .. ("0"):rep(-exponent - 1) .. first .. rest
  else
    text = first .. sub(rest, 1, exponent) .. "." .. sub(rest, exponent + 1)
  end
  return number < 0 and "-" .. text or text
end

local function field(value, name, kind)
  local found = rawget(value, name)
  return type(found) == kind and found
end

-- Return the reply for a table that stands for a single value, such as {ok = "fine"}; nil for other tables.
local function single(value, resp3)
  local verbatim = field(value, "verbatim_string", "table")
  if field(value, "err", "string") then
    return "-" .. one_line(value.err) .. "\r\n"
  elseif field(value, "ok", "string") then
    return "+" .. one_line(value.ok) .. "\r\n"
  elseif field(value, "double", "number") then
    local text = number_text(value.double)
    return resp3 and "," .. text .. "\r\n" or bulk(text)
  elseif field(value, "big_number", "string") then
    local text = one_line(value.big_number)
    return resp3 and "(" .. text .. "\r\n" or bulk(text)
  elseif verbatim and field(verbatim, "format", "string") and field(verbatim, "string", "string") then
    local text = verbatim.string
    return resp3 and "=" .. sub(bulk(sub(verbatim.format .. "   ", 1, 3) .. ":" .. text), 2) or bulk(text)
  end
end

local function encode(value, out, resp3, depth)
  local kind, head = type(value), #out + 1
  if kind == "string" then
    out[head] = bulk(value)
  elseif kind == "number" then
    out[head] = format(":%d\r\n", value)
  elseif kind == "boolean" and script_version == 3 and resp3 then
    out[head] = value and "#t\r\n" or "#f\r\n"
  elseif kind == "boolean" and (value or script_version == 3) then
    out[head] = value and ":1\r\n" or ":0\r\n"
  elseif kind ~= "table" then
    out[head] = resp3 and "_\r\n" or "$-1\r\n"
  elseif depth > DEPTH_MAX then
    out[head] = "-ERR reached lua stack limit\r\n"
  else
    out[head] = single(value, resp3) or ""
    if out[head] ~= "" then
      return
    end
    local map, set, count = field(value, "map", "table"), field(value, "set", "table"), 0
    if map or set then
      for key, item in next, map or set do
        count = count + 1
        encode(key, out, resp3, depth + 1)
        if map then
          encode(item, out, resp3, depth + 1)
        end
      end
    else
      for _, item in ipairs(value) do
        count = count + 1
        encode(item, out, resp3, depth + 1)
      end
    end
    local mark = resp3 and (map and "%" or set and "~") or "*"
    out[head] = mark .. (map and not resp3 and 2 * count or count) .. "\r\n"
  end
end

-- ── the library `redis` ──────────────────────────────────────────────────────────────────────────────────────────────

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = "7.2.0", REDIS_VERSION_NUM = 0x070200,
}

local function fail(message)
  error({ err = "ERR " .. message })
end

function redis.pcall(...)
  local words, count = { ... }, select("#", ...)
  if count == 0 then
    return { err = "ERR Please specify at least one argument for this redis lib call" }
  end
  for at = 1, count do
    local kind = type(words[at])
    if kind == "number" then
      words[at] = words[at] == 0 and "0" or number_text(words[at])
    elseif kind ~= "string" then
      return { err = "ERR Lua redis lib command arguments must be strings or integers" }
    end
  end
  return ask(script_version == 2 and "call2" or "call3", words)
end

function redis.call(...)
  local reply = redis.pcall(...)
  if type(reply) == "table" and reply.err then
    error(reply)
  end
  return reply
end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then
    fail("wrong number of arguments")
  end
  local kind = type((...))
  return ask("sha1", { (kind == "string" or kind == "number") and tostring((...)) or "" })
end

function redis.status_reply(text, ...)
  local is_valid = type(text) == "string" and select("#", ...) == 0
  return is_valid and { ok = text } or { err = "ERR wrong number or type of arguments" }
end

function redis.error_reply(text, ...)
  text = gsub(redis.status_reply(text, ...).ok or "ERR wrong number or type of arguments", "^%-", "")
  local code, message = text:match("^([^ ]*) (.*)")
  message = gsub(gsub(message or text, "^[\r\n]+", ""), "%f[\r\n][\r\n]+$", "")
  return { err = (code or "ERR") .. " " .. message }
end

function redis.setresp(version)
  if version ~= 2 and version ~= 3 then
    fail("RESP version must be 2 or 3.")
  end
  script_version = version
end

-- Scripts do not write to the server's log, have no debugger, and no influence on how commits reach other servers.
function redis.log() end
function redis.debug() end
function redis.breakpoint()
  return false
end
function redis.set_repl() end
function redis.replicate_commands()
  return true
end

-- ── random numbers: Redis has the generator lrand48 of POSIX, so that a seed gives the same numbers everywhere ───────

local high, low -- the halves of its 48 bits

function math.randomseed(number)
  number = math.modf(tonumber(number) or error("bad argument #1 to 'randomseed' (number expected)", 2)) % 2 ^ 32
  number = number == number and number or 0
  high, low = math.floor(number / 256), number % 256 * 65536 + 0x330E
end

function math.random(first, last)
  local product = low * 0xECE66D + 11
  high, low = (high * 0xECE66D + low * 0x5DE + math.floor(product / 2 ^ 24)) % 2 ^ 24, product % 2 ^ 24
  local share = (high * 128 + math.floor(low / 2 ^ 17)) % 0x7FFFFFFF / 0x7FFFFFFF
  if not first then
    return share
  end
  local from, to = last and math.modf(first) or 1, math.modf(last or first)
  if from > to then
    error("bad argument #" .. (last and 2 or 1) .. " to 'random' (interval is empty)", 2)
  end
  return from + math.floor(share * (to - from + 1))
end

-- ── what scripts see ─────────────────────────────────────────────────────────────────────────────────────────────────

local protected = {} -- for each table that scripts cannot change, the table that it shows

local function refuse()
  error(READ_ONLY, 2)
end

local nothing = setmetatable({}, { __newindex = refuse, __metatable = false })
protected[nothing] = {}
getmetatable("").__metatable = nothing

local function read_only(library)
  local view = setmetatable({}, { __index = library, __newindex = refuse, __metatable = nothing })
  protected[view] = library
  return view
end

local new_cjson, null = assert(loadstring(cjson_source, "=cjson")), newproxy()
local cjson, reset_cjson = new_cjson(new_cjson, null)
local globals = {
  redis = read_only(redis),
  cjson = read_only(cjson),
  cmsgpack = read_only(assert(loadstring(cmsgpack_source, "=cmsgpack"))()),
  bit = read_only(assert(loadstring(bit_source, "=bit"))()),
}
local environment = read_only(globals)
globals._G = environment

for name in string.gmatch("coroutine math string table", "%S+") do
  globals[name] = read_only(_G[name])
end
for name in string.gmatch([[_VERSION assert error gcinfo getmetatable ipairs next rawequal rawget select tonumber
  tostring type xpcall]], "%S+") do
  globals[name] = _G[name]
end
for name, change in pairs({ rawset = rawset, setmetatable = setmetatable }) do
  globals[name] = function(target, ...)
    if protected[target] then
      error(READ_ONLY, 2)
    end
    return change(target, ...)
  end
end

-- The loop over a library must not hand out the library itself, because a script could change it.
function globals.pairs(target)
  local library = protected[target]
  if library then
    return function(_, key)
      return next(library, key)
    end, target, nil
  elseif type(target) ~= "table" then
    error("bad argument #1 to 'pairs' (table expected, got " .. type(target) .. ")", 2)
  end
  return next, target, nil
end

-- Lua takes a text for bytecode if its first byte is ESC. The space prevents that: bytecode can escape any sandbox.
function globals.loadstring(source, name)
  local chunk, message = loadstring(" " .. source, name or source)
  return chunk and setfenv(chunk, environment), message
end

-- In Lua 5.1, the number of results overflows for huge positions, and unpack then writes beyond its stack.
function globals.unpack(list, first, last)
  if not first and not last then
    return unpack(list) -- further arguments would lower the limit of 7,999 results
  end
  first, last = tonumber(first or 1), tonumber(last or #list)
  if not (math.abs(first) < 2 ^ 30 and math.abs(last) < 2 ^ 30) then
    error("too many results to unpack", 2)
  end
  return unpack(list, first, last)
end

function globals.collectgarbage(option)
  return collectgarbage((option == "count" or option == "step") and option or "collect")
end

local function caught(ok, ...)
  if not ok and type((...)) == "table" and field((...), "err", "string") then
    return false, (...).err
  end
  return ok, ...
end

-- As in Redis, pcall returns the text of a command's error, not its table.
function globals.pcall(...)
  return caught(pcall(...))
end

setmetatable(globals, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

-- ── running scripts ──────────────────────────────────────────────────────────────────────────────────────────────────

local compiled, failed_line = {}, nil

local function describe(problem)
  for level = 2, 20 do
    local frame = getinfo(level, "Sl")
    if frame and frame.source == SCRIPT then
      failed_line = frame.currentline
      break
    end
  end
  return type(problem) == "table" and field(problem, "err", "string") or "ERR " .. tostring(problem)
end

-- Return the number of the only line of a script, or nil. After `return redis.call(…)` the stack has no line.
local function only_line(script)
  local lines = getinfo(script, "L").activelines
  local first = next(lines)
  return not next(lines, first) and first or nil
end

local function run(sha, source, version, keys, arguments)
  if source then
    local script, message = globals.loadstring(source, SCRIPT)
    if not script then
      return "failed", "ERR Error compiling script (new function): " .. message
    end
    compiled[sha] = script
  end
  if version == 0 then
    return "done", ""
  end
  globals.KEYS, globals.ARGV, script_version, failed_line = keys, arguments, 2, nil
  reset_cjson()
  local ok, result = xpcall(compiled[sha], describe)
  globals.KEYS, globals.ARGV = nil, nil
  if ok then
    local out = {}
    encode(result, out, version == 3, 1)
    return "done", concat(out)
  elseif result == NO_MEMORY then
    exit(OUT_OF_MEMORY)
  end
  local line = failed_line or only_line(compiled[sha])
  return "failed", sub(result, 1, 4096) .. " script: " .. sha .. (line and ", on " .. SCRIPT .. ":" .. line or "") .. "."
end

local function serve()
  math.randomseed(seed)
  output:setvbuf("full")
  send("ready", {})
  while true do
    local kind, text = run(unpack(receive(), 1, 5))
    send(kind, { text })
    text, script_version = nil, 2
    if gcinfo() > GARBAGE_KIB then
      collectgarbage()
    end
  end
end

exit(select(2, pcall(serve)) == NO_MEMORY and OUT_OF_MEMORY or 1)
