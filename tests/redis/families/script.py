"""Scripts and functions."""

from __future__ import annotations

from random import Random

from grammar import SHARED

CASES = r"""
# Values of Lua as replies.
EVAL "return {1, 2.7, -2.7, true, false, 'a', {KEYS[1], ARGV[1], {}}, nil, 3}" 1 key argument
EVAL "return {{ok='fine'}, {err='BAD news'}, {double=1.5}, {map={a=1}}, {set={a=true}}, 1e30}" 0
EVAL "return {verbatim_string={format='txt', string='a'}}" 0
EVAL "return {redis.error_reply('a'), redis.error_reply('-A b'), redis.error_reply(), redis.status_reply('c')}" 0
EVAL "return {redis.sha1hex(''), redis.replicate_commands(), server.LOG_WARNING, #redis.call('time')}" 0

# Replies as values of Lua.
EVAL "return {redis.call('set', KEYS[1], 1).ok, redis.call('get', KEYS[1]), redis.call('incr', KEYS[1])}" 1 a
EVAL "return {tostring(redis.call('get', KEYS[1])), redis.pcall('incrby', KEYS[1], 'x').err}" 1 b
EVAL "redis.call('rpush', KEYS[1], 1.1, 1e15, 1e21, 1e-5, 1e-7, 1/3, 1/0)" 1 l
LRANGE l 0 -1
EVAL "redis.call('hset', KEYS[1], 'f', 'v') redis.setresp(3) return redis.call('hgetall', KEYS[1]).map.f" 1 h
EVAL "redis.call('zadd', KEYS[1], 1.5, 'm') redis.setresp(3) return redis.call('zscore', KEYS[1], 'm')" 1 z
EVAL "return redis.call('blpop', KEYS[1], 0)" 1 nothing
EVAL "return redis.call('xadd', KEYS[1], '1-1', 'f', 'v')" 1 stream
EVAL "return redis.call('publish', 'channel', KEYS[1])" 1 a

# Keys that are not declared.
EVAL "return redis.call('set', KEYS[1] .. 'x', 1)" 1 {t}
EVAL "return redis.call('incr', ARGV[1])" 0 {t}x
MULTI
INCR {t}x
EVAL "return redis.call('incr', KEYS[1])" 1 {t}x
EVAL "return redis.call('incr', '{t}x')" 0
EVAL "error('x')" 0
GET {t}x
EXEC
WATCH {t}x
INCR {t}x
MULTI
EVAL "return redis.call('incr', KEYS[1])" 1 {t}x
EXEC

# Errors. What was written before one stays.
EVAL "redis.call('set', KEYS[1], 'x') return redis.call('incr', KEYS[1])" 1 a
GET a
EVAL "return x" 0
EVAL "x = 1" 0
EVAL "string.len = 1" 0
EVAL "return (" 0
EVAL "error({err='MINE a'})" 0
EVAL "error({})" 0
EVAL "error()" 0
EVAL "return redis.call('nope')" 0
EVAL "return redis.call('get')" 0
EVAL "return redis.call()" 0
EVAL "return redis.call('get', {})" 0
EVAL "return redis.call('multi')" 0
EVAL "return redis.setresp(4)" 0
EVAL "return {pcall(redis.call, 'incr', KEYS[1])}" 1 a
EVAL "return {xpcall(function() error('a', 0) end, function(text) return text .. 'b' end)}" 0
EVAL_RO "return redis.call('del', KEYS[1])" 1 a
EVAL "return 1" -1
EVAL "return 1" 2 a
EVAL "return 1" x

# Libraries.
EVAL "return cjson.encode({1, 2.5, 1e15, 1/3, 'a/\n\127', {}, {a=cjson.null}, {[1]=1, [3]=2}, {[1.5]=true}})" 0
EVAL "return cjson.encode(cjson.decode(ARGV[1]))" 0 ' [{"a": [1e2, -0.5, null]}, "\u00e9\ud83d\ude00\t", [], {}] '
EVAL "return cjson.encode({[100]=1})" 0
EVAL "return cjson.decode('[1,')" 0
EVAL "return cmsgpack.pack(1.5, 1.1, -33, 300, -2^20, 2^40, {}, {a={1, false}}, string.rep('x', 40))" 0
EVAL "return {cmsgpack.unpack(cmsgpack.pack(-33, 2^40, -2^40, {'a', {true}}, string.rep('x', 300)))}" 0
EVAL "return {cmsgpack.unpack_one(cmsgpack.pack(1, 2))}" 0
EVAL "return cmsgpack.unpack('\145')" 0
EVAL "return {struct.pack('>I2<i3!4bdsc2', 1, -2, 3, 0.5, 'a', 'bcd'), struct.size('!bi')}" 0
EVAL "return {struct.unpack('>Hc0sb', struct.pack('>Hc0sb', 2, 'ab', 'c', -3))}" 0
EVAL "return {bit.tohex(255, -4), bit.band(-1, 6, 3), bit.rshift(-1, 1), bit.rol(3, 31), bit.bswap(1)}" 0
EVAL "local t = {3, 1} table.insert(t, 1, 2) table.sort(t) return {table.remove(t), unpack(t)}" 0
EVAL "local t = {} for k, v in ('a=1, b=2'):gmatch('(%w+)=(%w+)') do t[#t + 1] = v .. k end return t" 0
EVAL "return {('a b'):gsub('%a', {a=1}), ('a b'):gsub('%a', string.upper), string.find('a.b', '.', 1, true)}" 0

# Scripts by their digests.
SCRIPT LOAD "return 1"
SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0000000000000000000000000000000000000000 x
EVALSHA E0E1F9FABFC9D4800C877A703B823AC0578FF8DB 0
EVALSHA_RO e0e1f9fabfc9d4800c877a703b823ac0578ff8db 1 a
SCRIPT FLUSH
EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0
SCRIPT LOAD "return ("
SCRIPT KILL
SCRIPT FLUSH x
SCRIPT EXISTS
FUNCTION LOAD "return 1"
FUNCTION DELETE nothing
FUNCTION LIST x
FCALL nothing 0
"""

TEXTS = ["", "a", "ab ab", "(a(b))c", "12.5-x", "aaa]", "A_b%"]
PIECES = ["a", "b", ".", "%a", "%d", "%S", "[a-c]", "[^a]", "[]%d]", "*", "+", "-", "?", "(%a+)", "()", "(.)", "%1"]
PIECES += ["^", "$", "%b()", "%f[%w]", "%.", "(a*)"]
MATCHES = ["find(ARGV[1], ARGV[2])", "match(ARGV[1], ARGV[2], -3)", "gsub(ARGV[1], ARGV[2], '<%0%1>')"]
COMMANDS = ["get", "incr", "del", "type", "llen", "lpop", "scard", "hlen", "zpopmin", "rpush x", "sadd x", "append 1"]


def draw(random: Random) -> list[str]:
    if random.random() < 0.5:
        pattern = "".join(random.choices(PIECES, k=random.randint(0, 5)))
        script = f"local found = {{pcall(string.{random.choice(MATCHES).replace('(', ', ', 1)}}} "
        return ["EVAL", script + "return found[1] and found", "0", random.choice(TEXTS), pattern]
    calls = []
    for _ in range(random.randint(1, 3)):
        name, *arguments = random.choice(COMMANDS).split()
        words = [repr(name), random.choice(["KEYS[1]", "KEYS[2]", repr(random.choice(SHARED))]), *map(repr, arguments)]
        calls.append(f"redis.{random.choice(['call', 'pcall'])}({', '.join(words)})")
    name = random.choice(["EVAL", "EVAL", "EVAL_RO"])
    return [name, f"return {{{', '.join(calls)}}}", "2", *random.choices(SHARED, k=2)]
