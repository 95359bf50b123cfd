-- Makes wrk send first requests: each has a new, random key.
local threads = 0

function setup(thread)
  threads = threads + 1
  thread:set("number", threads)
end

function init(arguments)
  math.randomseed(tonumber(arguments[1]) + number)
end

function request()
  local key = string.format("%08x%08x", math.random(0, 2 ^ 31), math.random(0, 2 ^ 31))
  return wrk.format("POST", "/pay", { ["Idempotency-Key"] = key }, "amount=500")
end
