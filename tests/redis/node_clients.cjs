// Has the packages ioredis and redis use a cluster: node node_clients.cjs PORT CLUSTER_PORT, with the two ports of one node.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const IoRedis = require("ioredis");
const { createClient, createCluster } = require("redis");

const KEYS = 100;
const ADD_JOB = "return redis.call('xadd', KEYS[1], '*', 'job', ARGV[1])";
const host = "127.0.0.1";
const [port, clusterPort] = process.argv.slice(2).map(Number);
const numbers = [...Array(KEYS).keys()];

async function useIoRedis(client) {
  await Promise.all(numbers.map((number) => client.set(`io:${number}`, number, "EX", 1000)));
  assert.deepEqual(await Promise.all(numbers.map((number) => client.incrby(`io:${number}`, 2))), numbers.map((number) => number + 2));
  await client.hset("{i}hash", { name: "ann", age: 30 });
  assert.deepEqual({ ...await client.hgetall("{i}hash") }, { name: "ann", age: "30" });
  assert.deepEqual(await client.multi().rpush("{i}list", "a", "b").lpop("{i}list").exec(), [[null, 2], [null, "a"]]);
  assert.deepEqual(await client.blpop("{i}list", 5), ["{i}list", "b"]);
  assert.equal(await client.del("{i}hash", "{i}list"), 1);
  assert.equal(await client.get("{i}hash"), null);

  await client.xgroup("CREATE", "io:jobs", "workers", "$", "MKSTREAM");
  client.defineCommand("addJob", { numberOfKeys: 1, lua: ADD_JOB });
  const id = await client.addJob("io:jobs", "mail");
  assert.deepEqual(await client.xreadgroup("GROUP", "workers", "ann", "STREAMS", "io:jobs", ">"), [["io:jobs", [[id, ["job", "mail"]]]]]);
  assert.equal(await client.xack("io:jobs", "workers", id), 1);
  await client.del("io:jobs");

  const subscriber = client.duplicate();
  await subscriber.subscribe("io:news");
  const [message] = await Promise.all([once(subscriber, "message"), client.publish("io:news", "hello")]);
  assert.deepEqual(message, ["io:news", "hello"]);
  subscriber.disconnect();
  await client.quit();
}

async function useNodeRedis(client) {
  await client.connect();
  await Promise.all(numbers.map((number) => client.set(`node:${number}`, number, { expiration: { type: "EX", value: 1000 } })));
  assert.deepEqual(await Promise.all(numbers.map((number) => client.incrBy(`node:${number}`, 2))), numbers.map((number) => number + 2));
  await client.zAdd("{n}board", [{ value: "ann", score: 1.5 }, { value: "bob", score: 2 }]);
  assert.deepEqual(await client.zRangeWithScores("{n}board", 1, -1), [{ value: "bob", score: 2 }]);
  assert.deepEqual(await client.multi().sAdd("{n}set", ["a", "b"]).sCard("{n}set").exec(), [2, 2]);
  assert.equal(await client.del(["{n}board", "{n}set"]), 2);
  assert.equal(await client.get("{n}set"), null);

  await client.xGroupCreate("node:jobs", "workers", "$", { MKSTREAM: true });
  const id = await client.eval(ADD_JOB, { keys: ["node:jobs"], arguments: ["mail"] });
  assert.ok(await client.xReadGroup("workers", "ann", { key: "node:jobs", id: ">" }));
  assert.equal(await client.xAck("node:jobs", "workers", id), 1);
  await client.del("node:jobs");

  const subscriber = client.duplicate();
  await subscriber.connect();
  let receive;
  const message = new Promise((resolve) => { receive = resolve; });
  await subscriber.subscribe("node:news", receive);
  await client.publish("node:news", "hello");
  assert.equal(await message, "hello");
  await subscriber.close();
  await client.close();
}

async function main() {
  await useIoRedis(new IoRedis({ host, port }));
  await useIoRedis(new IoRedis.Cluster([{ host, port: clusterPort }]));
  console.log("ioredis works, plain and in cluster mode");
  for (const RESP of [2, 3]) {
    await useNodeRedis(createClient({ RESP, socket: { host, port } }));
    await useNodeRedis(createCluster({ RESP, rootNodes: [{ socket: { host, port: clusterPort } }] }));
    console.log(`node-redis works in RESP${RESP}, plain and in cluster mode`);
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
