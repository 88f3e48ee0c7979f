"""The rows of the Redis commands, on both Redis ports. The refused commands are also called by a script."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial

from kafka_connection import SECRET
from matrix_node import GuardedNode
from matrix_rules import ANYONE, NOBODY, REDIS_OWNER, REDIS_USERS, REFUSED, SERVED, Answer, Row, differences
from nodes import WITHIN_S
from wire import Connection, Error

REFUSAL = re.compile("NOAUTH|NOPERM|WRONGPASS|ACL failure|insufficient ACL|not allowed from script")
# Each of these commands gets "canary" for all arguments that it needs.
NAMES = {
    ANYONE: "quit reset",
    REDIS_USERS: """
        hello command acl|cat acl|genpass acl|help acl|whoami asking client|caching client|capa client|getname client|getredir
        client|help client|id client|info client|no-touch client|reply client|setinfo client|setname client|tracking
        client|trackinginfo cluster|countkeysinslot cluster|help cluster|info cluster|keyslot cluster|myid cluster|nodes
        cluster|shards cluster|slots command|count command|docs command|getkeys command|getkeysandflags command|help
        command|info command|list config|help dbsize discard echo eventual.list exec info latency|help memory|help module|help
        multi object|help ping pubsub|help pubsub|numpat pubsub|numsub pubsub|shardnumsub punsubscribe readonly readwrite role
        script|exists script|help script|load script|show select sentinel|ckquorum sentinel|get-master-addr-by-name
        sentinel|get-primary-addr-by-name sentinel|help sentinel|master sentinel|masters sentinel|myid sentinel|primaries
        sentinel|primary sentinel|replicas sentinel|sentinels sentinel|slaves slowlog|help commandlog|help sunsubscribe time unsubscribe
        unwatch wait waitaof xgroup|help xinfo|help""",
    REDIS_OWNER: """
        acl|deluser acl|dryrun acl|getuser acl|list acl|load acl|log acl|save acl|setuser acl|users append bitcount bitfield
        bitfield_ro bitop bitpos blmove blpop brpop brpoplpush bzpopmax bzpopmin cache.get cache.set client|kill client|list
        client|no-evict client|pause client|unblock client|unpause cluster|getkeysinslot config|get config|resetstat
        config|rewrite config|set copy decr decrby del delex delifeq digest dump event.append event.read eventual.declare
        eventual.alter eventual.undeclare
        exists expire expireat expiretime flushall flushdb function|delete function|dump function|flush function|help
        function|kill function|list function|load function|restore function|stats geoadd geodist geohash geopos georadius
        georadius_ro georadiusbymember georadiusbymember_ro geosearch geosearchstore get getbit getdel getex getrange getset
        hdel hexists hexpire hexpireat hexpiretime hget hgetall hgetdel hgetex hincrby hincrbyfloat hkeys hlen hmget hmset
        hpersist hpexpire hpexpireat hpexpiretime hpttl hrandfield hscan hset hsetex hsetnx hstrlen httl hvals import incr
        incrby incrbyfloat keys lastsave latency|histogram latency|history latency|latest latency|reset lcs lindex linsert
        llen lmove lock.acquire lock.extend lock.info lock.release lock.set lpop lpos lpush lpushx lrange lrem lset ltrim
        memory|usage mget module|list monitor move mset msetnx object|encoding object|freq object|idletime persist pexpire
        pexpireat pexpiretime pfadd pfcount pfmerge psetex psubscribe psync pttl publish pubsub|channels pubsub|shardchannels
        randomkey rate.bucket rate.window rename renamenx replconf restore restore-asking rpop rpoplpush rpush rpushx sadd
        scan scard script|flush script|kill sdiff sdiffstore set setbit setex setnx setrange shutdown sinter sinterstore
        sismember slowlog|get slowlog|len slowlog|reset smembers smismember smove sort sort_ro spop spublish srandmember srem
        sscan ssubscribe strlen subscribe substr sunion sunionstore swapdb sync task.add task.cancel task.claim task.done
        task.extend task.fail task.info task.list task.retry touch ttl type unlink watch xack xackdel xadd xautoclaim xclaim
        event.delete event.streams event.version task.forget task.limit task.pause task.queues task.resume task.retryall
        bgsave save task.release task.signal task.stats clusterscan commandlog|get commandlog|len commandlog|reset
        xdel xdelex xgroup|create xgroup|createconsumer xgroup|delconsumer xgroup|destroy xgroup|setid xinfo|consumers
        xinfo|groups xinfo|stream xlen xnack xpending xrange xrevrange xsetid xtrim zadd zcard zcount zincrby zlexcount
        zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore zrangestore zrank zrem zremrangebylex
        zremrangebyrank zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore""",
}
# Whole commands. Most name the canary behind a key that the limited user owns.
LINES = {
    REDIS_USERS: "auth CALLER PASSWORD; hello 3 auth CALLER PASSWORD; set own 1; publish own 1; eval return(1) 1 own",
    REDIS_OWNER: """
        eval return(1) 1 canary; eval_ro return(1) 1 canary; evalsha 0 1 canary; evalsha_ro 0 1 canary; fcall f 1 canary;
        fcall_ro f 1 canary; mget own canary; mset own 1 canary 1; msetnx own 1 canary 1; msetex 2 own 1 canary 1;
        del own canary; unlink own canary; exists own canary; touch own canary; watch own canary; lcs own canary;
        copy own canary; copy canary own; rename own canary; rename canary own; renamenx own canary; bitop or own canary;
        lmove own canary left left; blmove own canary left left 1; rpoplpush own canary; brpoplpush own canary 1;
        blpop own canary 1; brpop own canary 1; lmpop 2 own canary left; blmpop 1 2 own canary left; smove own canary 1;
        sdiff own canary; sinter own canary; sunion own canary; sintercard 2 own canary; sdiffstore own canary;
        sinterstore own canary; sunionstore own canary; zdiff 2 own canary; zinter 2 own canary; zunion 2 own canary;
        zintercard 2 own canary; zdiffstore own 1 canary; zinterstore own 1 canary; zunionstore own 1 canary;
        zdiffstore canary 1 own; zinterstore canary 1 own; zunionstore canary 1 own; zrangestore own canary 0 1;
        zmpop 2 own canary min; bzmpop 1 2 own canary min; bzpopmin own canary 1; bzpopmax own canary 1; pfcount own canary;
        pfmerge own canary; xread streams own canary 0 0; xreadgroup group g c streams own canary 0 0; lock.set own 1 canary 1;
        sort own store canary; sort own by canar*; sort_ro own get canar*; georadius own 0 0 1 m store canary;
        georadiusbymember own a 1 m storedist canary; geosearchstore own canary frommember a byradius 1 m; swapdb 0 1;
        move canary 1; subscribe own canary; psubscribe *; subscribe __keyspace@0__:canary; auth canary wrong""",
}


def rows(node: GuardedNode, faults: list[str]) -> Iterator[Row]:
    connections: dict[tuple[str, str], Connection] = {}

    def send(port: str, words: list[str], caller: str) -> Answer:
        connection = connections.pop((port, caller), None)
        if connection is None:
            connection = Connection(node.ports[port], WITHIN_S)
            node.cluster.cleanup.callback(connection.close)
            if caller != NOBODY:
                connection.ask("AUTH", caller, SECRET)
        reply = connection.ask(*({"CALLER": caller, "PASSWORD": SECRET}.get(word, word) for word in words))
        if isinstance(reply, Error) and REFUSAL.search(reply.text):
            connections[port, caller] = connection
            return Answer(REFUSED, reply.text.encode())
        # The command may have changed the connection's state.
        connection.close()
        return Answer(SERVED, repr(reply).encode())

    # A command with subcommands is listed itself only if it needs no argument.
    listed = [it for command in node.redis("COMMAND") for it in (command, *command[9]) if not it[9] or it[1] == -1]
    lengths = {it[0].decode(): abs(it[1]) for it in listed}
    table = [(rule, name) for rule, text in NAMES.items() for name in text.split()]
    table += [(rule, line.strip()) for rule, text in LINES.items() for line in text.split(";")]
    faults += differences("the Redis command", lengths, (line.split()[0] for _, line in table))
    for rule, line in table:
        words = re.split("[ |]", line)
        words += ["canary"] * (lengths.get(line, 0) - len(words))
        for port in "redis", "redis-cluster":
            yield Row(f"{port} {line}", rule, partial(send, port, words))
        if rule == REDIS_OWNER:
            yield Row(f"script {line}", rule, partial(send, "redis", ["EVAL", f"return redis.call({str(words)[1:-1]})", "0"]))
