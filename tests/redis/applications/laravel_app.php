<?php
// Laravel's queue with its Redis driver and phpredis. It has only retried jobs. With the argument `worker`, this is the worker.

declare(strict_types=1);

require_once 'Illuminate/Events/autoload.php';
require_once 'Illuminate/Queue/autoload.php';
require_once 'Illuminate/Redis/autoload.php';

use Illuminate\Container\Container;
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Queue\Capsule\Manager;
use Illuminate\Queue\Events\Looping;
use Illuminate\Queue\Worker;
use Illuminate\Queue\WorkerOptions;
use Illuminate\Redis\RedisManager;

final class Attempt implements ShouldQueue
{
    // A reservation whose reply is lost counts as a try.
    public int $tries = 10;

    public function __construct(private string $body, private int $number, public int $backoff)
    {
    }

    public function handle(): void
    {
        $input = popen("./attempt.sh $this->number", 'w');
        fwrite($input, $this->body);
        if (pclose($input) !== 0) {
            throw new RuntimeException('the attempt has failed');
        }
    }
}

final class Log implements ExceptionHandler
{
    public function report(Throwable $error): void
    {
        fwrite(STDERR, $error::class . ": {$error->getMessage()}\n");
    }

    public function shouldReport(Throwable $error): bool
    {
        return true;
    }

    public function render($request, Throwable $error): never
    {
        throw $error;
    }

    public function renderForConsole($output, Throwable $error): void
    {
        $this->report($error);
    }
}

$container = new Container();
$events = new Illuminate\Events\Dispatcher($container);
$redis = new RedisManager($container, 'phpredis', ['default' => ['host' => '127.0.0.1', 'port' => (int) getenv('REDIS_PORT')]]);
$container->instance('redis', $redis);
$container->instance(Illuminate\Contracts\Container\Container::class, $container);
$container->instance(Illuminate\Contracts\Events\Dispatcher::class, $events);
$container->instance(Illuminate\Contracts\Bus\Dispatcher::class, new Illuminate\Bus\Dispatcher($container));
$queues = new Manager($container);
$queues->addConnection(['driver' => 'redis', 'queue' => 'default']);

// phpredis returns false for most error replies, and Laravel ignores that.
$checkReplies = function () use ($redis): void {
    if ($error = $redis->connection()->client()->getLastError()) {
        throw new RedisException($error);
    }
};

if ($argv[1] === 'worker') {
    $events->listen(Looping::class, $checkReplies);
    $worker = new Worker($queues->getQueueManager(), $events, new Log(), fn () => false);
    exit($worker->daemon('default', 'default', new WorkerOptions()));
}

[$queue, $body, $delay] = [$queues->getConnection(), file_get_contents(getenv('BODY')), (int) getenv('DELAY_S')];
while ($line = fgets(STDIN)) {
    $jobs = array_map(fn (int $number) => new Attempt($body, $number, $delay), json_decode($line));
    $last = array_pop($jobs);
    foreach ($jobs as $job) {
        $queue->push($job);
    }
    $queue->later($delay, $last);
    $checkReplies();
    echo "done\n";
}
while ($queue->size() !== 0) {
    usleep(200_000);
}
