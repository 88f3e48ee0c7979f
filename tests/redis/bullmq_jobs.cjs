// Has BullMQ run jobs in cluster mode: node bullmq_jobs.cjs CLUSTER_PORT

const assert = require("node:assert/strict");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const IoRedis = require("ioredis");

const JOBS = 10;
const host = "127.0.0.1";
const clusterPort = Number(process.argv[2]);

async function work(job) {
  if (job.name === "flaky" && job.attemptsMade === 0) throw new Error("the first attempt fails");
  if (job.name === "sum") return Object.values(await job.getChildrenValues()).reduce((sum, value) => sum + value);
  return 2 * job.data;
}

async function useBullMq(name, connection) {
  // The tag puts all keys of the queue into one slot, as Redis Cluster requires.
  const options = { connection, prefix: "{bull}" };
  const [queue, events, flows] = [new Queue(name, options), new QueueEvents(name, { ...options, lastEventId: "0" }), new FlowProducer(options)];
  const worker = new Worker(name, work, { ...options, concurrency: 4 });
  const numbers = [...Array(JOBS).keys()];
  const child = (data) => ({ name: "double", queueName: name, data });
  const jobs = [
    ...await queue.addBulk(numbers.map((data) => ({ name: "double", data }))),
    await queue.add("double", 20, { delay: 50, priority: 1 }),
    await queue.add("flaky", 30, { attempts: 2, backoff: 50 }),
    (await flows.add({ name: "sum", queueName: name, children: [child(1), child(2)] })).job,
  ];
  events.setMaxListeners(0);
  queue.setMaxListeners(0);
  const results = await Promise.all(jobs.map((job) => job.waitUntilFinished(events)));
  assert.deepEqual(results, [...numbers.map((number) => 2 * number), 40, 60, 6]);
  assert.deepEqual(await queue.getJobCounts("completed", "failed"), { completed: jobs.length + 2, failed: 0 });
  await worker.close();
  await queue.obliterate();
  await Promise.all([queue.close(), events.close(), flows.close()]);
  await connection.quit();
}

async function main() {
  await useBullMq("cluster", new IoRedis.Cluster([{ host, port: clusterPort }]));
  console.log("BullMQ works in cluster mode");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
