<?php
// Has the extension phpredis use a cluster: php php_client.php PORT CLUSTER_PORT, with the two ports of one node.

declare(strict_types=1);

const KEYS = 100;
const HOST = '127.0.0.1';
const WITHIN_S = 180;

function expect(mixed $expected, mixed $found): void
{
    if ($found !== $expected) {
        throw new UnexpectedValueException('expected ' . json_encode($expected) . ', found ' . json_encode($found));
    }
}

/** Keys in all shards, each type of value, and a transaction. */
function useKeys(Redis|RedisCluster $client): void
{
    for ($number = 0; $number < KEYS; $number++) {
        expect(true, $client->set("php:$number", $number, ['ex' => 1000]));
        expect($number + 2, $client->incrBy("php:$number", 2));
    }
    expect(['2', '3', false], $client->mget(['php:0', 'php:1', 'php:none']));
    expect(true, $client->hMSet('{p}hash', ['name' => 'ann']));
    expect(['name' => 'ann'], $client->hGetAll('{p}hash'));
    expect([2, 'a'], $client->multi()->rPush('{p}list', 'a', 'b')->lPop('{p}list')->exec());
    expect(['{p}list', 'b'], $client->blPop(['{p}list'], 5));
    expect(1, $client->zAdd('{p}board', 1.5, 'ann'));
    expect(['ann' => 1.5], $client->zRange('{p}board', 0, -1, true));
    expect(2, $client->del(['{p}hash', '{p}list', '{p}board']));
}

/** A script adds an entry to a stream, and a group reads it. */
function useScriptAndStream(Redis|RedisCluster $client): void
{
    expect(true, $client->xGroup('CREATE', 'php:jobs', 'workers', '$', true));
    $id = $client->eval("return redis.call('xadd', KEYS[1], '*', 'job', ARGV[1])", ['php:jobs', 'mail'], 1);
    expect(['php:jobs' => [$id => ['job' => 'mail']]], $client->xReadGroup('workers', 'ann', ['php:jobs' => '>']));
    expect(1, $client->xAck('php:jobs', 'workers', [$id]));
    expect(1, $client->del('php:jobs'));
}

/** `subscribe` does not return, so the subscriber is this program once more. It prints each message. */
function useMessages(Redis|RedisCluster $client, string $mode): void
{
    global $argv;
    $subscriber = proc_open([PHP_BINARY, ...$argv, $mode], [1 => ['pipe', 'w']], $pipes);
    while ($client->publish("php:$mode", 'hello') === 0 && proc_get_status($subscriber)['running']) {
        usleep(10_000);
    }
    $line = fgets($pipes[1]);
    proc_terminate($subscriber);
    proc_close($subscriber);
    expect("hello\n", $line);
}

function connect(string $mode): Redis|RedisCluster
{
    global $argv;
    if ($mode === 'cluster') {
        return new RedisCluster(null, [HOST . ":$argv[2]"], WITHIN_S, WITHIN_S);
    }
    $client = new Redis();
    $client->connect(HOST, (int) $argv[1], WITHIN_S, null, 0, WITHIN_S);
    return $client;
}

if (isset($argv[3])) {
    connect($argv[3])->subscribe(["php:$argv[3]"], fn ($client, $channel, $message) => print("$message\n"));
    exit(1);
}
foreach (['plain', 'cluster'] as $mode) {
    $client = connect($mode);
    useKeys($client);
    useScriptAndStream($client);
    useMessages($client, $mode);
}
echo 'phpredis ', phpversion('redis'), " works, plain and in cluster mode\n";
