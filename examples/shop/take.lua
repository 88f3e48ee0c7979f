-- Takes an amount from an account for an order, or gives it back. Returns `taken`, `refused` or `undone`.
-- Requests may come twice and in any order, so the outcome for each order is stored with the amounts.
local left, taken, outcomes = KEYS[1], KEYS[2], KEYS[3]
local action, order, account, amount, opening = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4]), ARGV[5]

local function move(by)
  redis.call('HINCRBY', left, account, -by)
  redis.call('HINCRBY', taken, account, by)
end

local outcome = redis.call('HGET', outcomes, order)
if action == 'undo' then
  if outcome == 'taken' then move(-amount) end
  -- Also if nothing was taken: the `do` may still be on its way, and this record refuses it.
  outcome = 'undone'
elseif not outcome then
  redis.call('HSETNX', left, account, opening)
  outcome = tonumber(redis.call('HGET', left, account)) >= amount and 'taken' or 'refused'
  if outcome == 'taken' then move(amount) end
end
redis.call('HSET', outcomes, order, outcome)
return outcome
