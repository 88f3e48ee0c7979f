// BullMQ: a delayed job, a job that is retried, and a flow. With the argument `worker`, this is the worker.

const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const { appendFileSync, readFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");

const queueName = "numbers";
const options = { connection: { host: "127.0.0.1", port: Number(process.env.REDIS_PORT) } };

async function work(job) {
  if (job.name === "attempt") return attempt(job.data);
  if (job.name === "flaky" && job.attemptsMade === 0) throw new Error("the first attempt fails");
  if (job.name === "sum") return sum(Object.values(await job.getChildrenValues()));
  appendFileSync(process.env.LEDGER, `${job.data.number}\n`);
  return 2 * job.data.number;
}

async function attempt({ body, number }) {
  const child = spawn("./attempt.sh", [number], { stdio: ["pipe", "inherit", "inherit"] });
  child.stdin.end(body);
  const [status] = await once(child, "exit");
  if (status !== 0) throw new Error("the attempt has failed");
}

function sum(numbers) {
  return numbers.reduce((total, number) => total + number);
}

async function produce() {
  const [queue, flows] = [new Queue(queueName, options), new FlowProducer(options)];
  // By default, it would miss the events of jobs that end before its first read.
  const events = new QueueEvents(queueName, { ...options, lastEventId: "0" });
  let completed = 0;
  for await (const line of createInterface({ input: process.stdin })) {
    const [first, second, ...rest] = JSON.parse(line);
    const children = rest.map((number) => ({ name: "double", queueName, data: { number } }));
    const jobs = [
      await queue.add("double", { number: first }, { delay: 10, priority: 1 }),
      await queue.add("flaky", { number: second }, { attempts: 2 }),
      (await flows.add({ name: "sum", queueName, children })).job,
    ];
    assert.deepEqual(await Promise.all(jobs.map((job) => job.waitUntilFinished(events))), [2 * first, 2 * second, 2 * sum(rest)]);
    completed += jobs.length + children.length;
    console.log("done");
  }
  assert.deepEqual(await queue.getJobCounts("completed", "failed", "active"), { completed, failed: 0, active: 0 });
  await Promise.all([queue.close(), events.close(), flows.close()]);
}

async function produceRetried() {
  const [queue, body] = [new Queue(queueName, options), readFileSync(process.env.BODY, "utf8")];
  const delay = 1000 * Number(process.env.DELAY_S);
  let submitted = 0;
  for await (const line of createInterface({ input: process.stdin })) {
    const numbers = JSON.parse(line);
    for (const number of numbers) {
      await queue.add("attempt", { body, number }, { attempts: 2, backoff: delay, delay: number === numbers.at(-1) ? delay : 0 });
    }
    submitted += numbers.length;
    console.log("done");
  }
  while (await queue.getJobCountByTypes("waiting", "delayed", "active")) await sleep(200);
  assert.deepEqual(await queue.getJobCounts("completed", "failed"), { completed: submitted, failed: 0 });
  await queue.close();
}

if (process.argv[2] === "worker") new Worker(queueName, work, options).on("error", console.error);
else if (process.argv[2] === "retried") produceRetried();
else produce();
