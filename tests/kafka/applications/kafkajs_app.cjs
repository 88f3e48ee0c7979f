// KafkaJS with its default settings: node kafkajs_app.cjs BROKERS
const assert = require('node:assert/strict');
const { CompressionTypes, Kafka, logLevel } = require('kafkajs');

const kafka = new Kafka({ brokers: process.argv[2].split(','), logLevel: logLevel.WARN });
const topic = 'kafkajs';

async function produce(values, compression) {
  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic, compression, messages: values.map((value) => ({ key: value, value })) });
  await producer.disconnect();
}

async function consume(count) {
  const consumer = kafka.consumer({ groupId: topic });
  const values = [];
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.END_BATCH_PROCESS, () => values.length >= count && resolve());
    consumer.run({ eachMessage: async ({ message }) => values.push(String(message.value)) }).catch(reject);
  });
  await consumer.disconnect();
  return values.sort();
}

async function main() {
  const admin = kafka.admin();
  await admin.connect();
  assert.ok(await admin.createTopics({ topics: [{ topic, numPartitions: 3 }] }));
  for (const compression of [CompressionTypes.None, CompressionTypes.GZIP]) {
    const values = Array.from({ length: 200 }, (_, number) => `${compression}-${1000 + number}`);
    await produce(values, compression);
    assert.deepEqual(await consume(values.length), values);
  }
  const sum = (partitions) => partitions.reduce((total, { offset }) => total + Number(offset), 0);
  assert.equal(sum(await admin.fetchTopicOffsets(topic)), 400);
  assert.equal(sum((await admin.fetchOffsets({ groupId: topic, topics: [topic] }))[0].partitions), 400);
  await admin.deleteGroups([topic]);
  await admin.deleteTopics({ topics: [topic] });
  await admin.disconnect();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
