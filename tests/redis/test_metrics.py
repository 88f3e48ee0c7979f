"""The metrics of the Redis API."""

from clusters import http


def test_commands_errors_and_latencies_are_counted(cluster):
    (node,) = cluster.start()
    client = cluster.connect()
    names = ["commands_total", "request_duration_seconds_count", "request_duration_seconds_sum"]
    codes = ["WRONGTYPE", "ERR", "UNCERTAIN", "OTHER"]
    names += [f'errors_total{{code="{code}"}}' for code in codes]
    before = [node.metric(f"quorate_redis_{name}") for name in names]
    client.ask("SET", "key", "value")
    client.ask("LPUSH", "key", "element")
    client.ask("INCR", "key")
    client.ask("NONSENSE")
    client.ask("EVAL", "return redis.error_reply('INVENTED\"} 1 by a script')", 0)
    commands, requests, seconds, *errors = (node.metric(f"quorate_redis_{it}") - old for it, old in zip(names, before, strict=True))
    assert (commands, requests, errors) == (5, 5, [1, 2, 0, 1])
    assert seconds > 0
    assert "INVENTED" not in http(node, "/metrics")[1]
    cluster.until("one client is connected", lambda: node.metric("quorate_redis_connections") == 1)
    client.close()
    cluster.until("it has gone", lambda: node.metric("quorate_redis_connections") == 0)
