<?php
// Pops one job from Laravel's queue, with default settings, while many delayed jobs are due. Arguments: port, jobs, bytes of each.
require_once 'Illuminate/Events/autoload.php';
require_once 'Illuminate/Queue/autoload.php';
require_once 'Illuminate/Redis/autoload.php';

[$port, $jobs, $bytes] = array_map('intval', array_slice($argv, 1));
// No verdict may depend on the host's speed.
$server = ['host' => '127.0.0.1', 'port' => $port, 'read_timeout' => 500];
$container = new Illuminate\Container\Container();
$redis = new Illuminate\Redis\RedisManager($container, 'phpredis', ['default' => $server]);
$container->instance('redis', $redis);
$manager = new Illuminate\Queue\Capsule\Manager($container);
$manager->addConnection(['driver' => 'redis', 'queue' => 'default']);
$queue = $manager->getConnection();

$body = bin2hex(random_bytes($bytes / 2));
for ($number = 0; $number < $jobs; $number++) {
    $queue->later(-1, 'Job', $body);
}
$queue->later(3600, 'Job', $body);

$began = microtime(true);
$job = $queue->pop();
$client = $redis->connection()->client();
fprintf(STDERR, "The pop took %.1f s. %s\n", microtime(true) - $began, $client->getLastError());
printf(
    "popped %s job; ready %d, notified %d, reserved %d, delayed %d\n",
    $job ? 'a' : 'no',
    $client->lLen('queues:default'),
    $client->lLen('queues:default:notify'),
    $client->zCard('queues:default:reserved'),
    $client->zCard('queues:default:delayed'),
);
