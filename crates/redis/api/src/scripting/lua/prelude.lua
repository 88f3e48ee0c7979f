-- Makes the globals that scripts see. It is given the libraries that are written in Rust, a function that words an error,
-- and one that announces a long argument list.
local globals, caught, widen = ...
local error, pcall, select, type, unpack, rawset = error, pcall, select, type, unpack, rawset
local insert, remove, sort = table.insert, table.remove, table.sort

for name in ("assert error gcinfo getmetatable ipairs next pairs rawequal rawget select setmetatable tonumber tostring type "
    .. "_VERSION"):gmatch("%S+") do
  globals[name] = _G[name]
end

local function returned(ok, ...)
  if ok then return true, ... end
  return false, caught((...))
end

function globals.pcall(...)
  return returned(pcall(...))
end

-- Lua would call the handler of an error from the time limit with that limit switched off. So it is called afterwards.
local function handled(handler, ok, ...)
  if ok then return true, ... end
  return false, (select(2, returned(pcall(handler, caught((...))))))
end

function globals.xpcall(body, handler)
  return handled(handler, pcall(body))
end

-- The collector's settings would outlast the script.
function globals.collectgarbage(option)
  return option == "count" and collectgarbage("count") or 0
end

-- A function in C can't be stopped. These would loop for long, or overflow, with extreme numbers.
local MOVED_MAX = 2 ^ 22

-- See `Width` in meter.rs.
local NARROW_MAX = 7500

function globals.unpack(list, ...)
  local first, last = ...
  first, last = first or 1, last or type(list) == "table" and #list or 0
  if not (last - first < 8000 and math.abs(first) < 2 ^ 30 and math.abs(last) < 2 ^ 30) then
    error("too many results to unpack", 2)
  end
  if last - first >= NARROW_MAX then widen() end
  return unpack(list, ...)
end

local function check_move(list, place)
  if type(list) == "table" and not (#list - place < MOVED_MAX and math.abs(place) < 2 ^ 30) then
    error("position out of bounds", 3)
  end
end

function table.insert(list, ...)
  if select("#", ...) == 2 then check_move(list, (...)) end
  insert(list, ...)
end

function table.remove(list, place)
  if place then check_move(list, place) end
  return remove(list, place)
end

local function less(a, b) return a < b end

function table.sort(list, order)
  sort(list, order and function(a, b) return order(a, b) end or less)
end

-- These loop in Lua, where the time limit can stop them.
function table.foreach(list, visit)
  for key, value in next, list do
    local result = visit(key, value)
    if result ~= nil then return result end
  end
end

function table.foreachi(list, visit)
  for place = 1, table.getn(list) do
    local result = visit(place, rawget(list, place))
    if result ~= nil then return result end
  end
end

for _, name in ipairs({ "math", "string", "table" }) do
  for key, value in pairs(globals[name] or {}) do _G[name][key] = value end
  globals[name] = _G[name]
end
string.dump, string.gfind = nil, string.gmatch

-- A script gets empty tables that stand for the shared ones. What it puts into them by raw access is removed when it ends.
local proxies, is_proxy = {}, {}

local function refuse()
  error("Attempt to modify a readonly table", 2)
end

local function protect(shared)
  local proxy = setmetatable({}, { __index = shared, __newindex = refuse, __metatable = false })
  proxies[#proxies + 1], is_proxy[proxy] = proxy, true
  return proxy
end

function globals.rawset(target, key, value)
  if is_proxy[target] then error("Attempt to modify a readonly table", 2) end
  return rawset(target, key, value)
end

for name, value in pairs(globals) do
  if type(value) == "table" then globals[name] = protect(value) end
end
globals.server = globals.redis
globals._G = protect(globals)
getmetatable("").__metatable = protect({ __index = globals.string })

setmetatable(globals, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

local function packing(call)
  return function(...) return call({ ... }, select("#", ...)) end
end

return proxies, packing
