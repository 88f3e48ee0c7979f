"""Rarely used functions of Lua and of `redis` answer as in Valkey."""

REPLIES = {
    "local all = {} table.foreach({a = 1}, function(...) all = {...} end) return all": [b"a", 1],
    "local all = {} table.foreachi({5, 6, a = 7}, function(place, value) all[place] = value end) return all": [5, 6],
    "return table.foreach({5, 6, 7}, function(place, value) if value > 5 then return place end end)": 2,
    "return tostring(table.foreachi({5, 6}, function() return false end))": b"false",
    "return select('#', table.foreach({}, error))": 0,
    "return (pcall(table.foreachi, 'text', type))": None,
    "local all = {} for word in string.gfind('a bc', '%a+') do all[#all + 1] = word end return all": [b"a", b"bc"],
    "return select('#', redis.debug('text', {}))": 0,
    "return tostring(redis.breakpoint())": b"false",
}


def test_scripts_have_the_old_names_of_lua_and_may_keep_calls_of_the_debugger(cluster):
    [node] = cluster.start(1)
    client = cluster.connect(node)
    assert {script: client.ask("EVAL", script, 0) for script in REPLIES} == REPLIES
