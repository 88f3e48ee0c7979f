// The load of beside-bullmq.py: node tasks.cjs PHASE PORT KEY COUNT CLIENTS PAYLOAD_BYTES [STREAMS]
// Prints the seconds and the CPU seconds of the phase, without those of connecting. Fails if an operation has another result.

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { Queue, Worker } = require("bullmq");
const IoRedis = require("ioredis");

const [phase, port, key] = process.argv.slice(2);
const [count, clients, payloadBytes, streams] = process.argv.slice(5).map(Number);
const connection = { host: "127.0.0.1", port: Number(port) };
const data = "x".repeat(payloadBytes - JSON.stringify("").length);
// BullMQ's default. No lease ends during a run of `claim`.
const LEASE_MS = 30_000;
const LONG_LEASE_MS = 3_600_000;

async function timed(run) {
  const [started, before] = [performance.now(), process.cpuUsage()];
  await run();
  const { user, system } = process.cpuUsage(before);
  console.log((performance.now() - started) / 1e3, (user + system) / 1e6);
}

const together = (client) => Promise.all(Array.from({ length: clients }, client));

/** Runs `count` operations, each client one at a time. */
function each(operation) {
  let next = 0;
  return timed(() => together(async () => {
    while (next < count) await operation(next++);
  }));
}

/** The map of a reply, in either version of the protocol. */
function fields(reply) {
  return Array.isArray(reply) ? Object.fromEntries(reply.flatMap((word, at) => (at % 2 ? [] : [[word, reply[at + 1]]]))) : reply;
}

const QUORATE = {
  add: (redis) => each(async (id) => assert.equal(await redis.call("TASK.ADD", key, `task-${id}`, JSON.stringify(data)), 1)),

  // BullMQ's worker finishes a job and takes the next in one round trip. So does this one.
  async work(redis) {
    const claim = () => redis.call("TASK.CLAIM", key, LEASE_MS);
    await timed(() => together(async () => {
      for (let next = await claim(); next;) {
        const { id, token, payload } = fields(next);
        assert.equal(JSON.parse(payload), data);
        [, next] = await Promise.all([redis.call("TASK.DONE", key, id, token), claim()]);
      }
    }));
    assert.equal(fields(await redis.call("TASK.INFO", key)).done, count);
  },

  claim: (redis) => each(async () => assert.ok(await redis.call("TASK.CLAIM", key, LONG_LEASE_MS))),

  append: (redis) => each(() => {
    const stream = `stream-${Math.floor(Math.random() * streams)}`;
    return redis.call("EVENT.APPEND", key, stream, "ANY", randomUUID(), "type", JSON.stringify(data));
  }),
};

const BULLMQ = {
  "bullmq-add": (queue) => each((id) => queue.add("task", data, { jobId: `task-${id}` })),

  async "bullmq-work"(queue) {
    const options = { connection, concurrency: clients, autorun: false };
    const worker = new Worker(key, async (job) => assert.equal(job.data, data), options);
    await worker.waitUntilReady();
    await timed(() => new Promise((resolve, reject) => {
      let left = count;
      worker.on("completed", () => --left || resolve()).on("failed", (_, error) => reject(error)).on("error", reject);
      worker.run().catch(reject);
    }));
    await worker.close();
    assert.equal(await queue.getCompletedCount(), count);
  },
};

async function main() {
  if (phase in BULLMQ) {
    const queue = new Queue(key, { connection });
    await queue.waitUntilReady();
    await BULLMQ[phase](queue);
    await queue.close();
  } else {
    const redis = new IoRedis(connection);
    await redis.ping();
    await QUORATE[phase](redis);
    await redis.quit();
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
