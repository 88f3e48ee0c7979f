-- Records the outcome of a saga's step, and its events. Returns the saga's new state.
local sagas, events = KEYS[1], KEYS[2]
local order, token, step, outcome, succeeded, data = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5] == '1', ARGV[6]

local function append(type)
  redis.call('EVENT.APPEND', events, order, 'ANY', token .. ':' .. type, type, data)
end

-- The fence: with an old token, this raises STALETOKEN and the script ends before it has written anything.
local state
if succeeded then
  state = redis.call('TASK.DONE', sagas, order, token, outcome)
else
  state = redis.call('TASK.FAIL', sagas, order, token, 'FINAL', 'REASON', step .. ' ' .. outcome)
end
append(step .. '.' .. outcome)
if state == 'done' then append('confirmed') end
if state == 'undone' then append('cancelled') end
return state
