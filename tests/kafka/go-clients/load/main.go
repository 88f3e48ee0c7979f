// The generator of benches/beside-kafka.py: an idempotent producer with acks=all, and a consumer. It prints its figures as JSON.
package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The pause before a retry, as in the Java client. The defaults of franz-go would hide a quick election.
const backoff = 100 * time.Millisecond

var (
	brokers     = flag.String("brokers", "127.0.0.1:9092", "addresses, with commas between them")
	topic       = flag.String("topic", "load", "the topic")
	partitions  = flag.Int("partitions", 1, "how many partitions it has")
	configs     = flag.String("configs", "", "NAME=VALUE for a new topic, with spaces between them")
	recordBytes = flag.Int("record-bytes", 100, "the size of a value")
	batchBytes  = flag.Int("batch-bytes", 16384, "the largest batch")
	rate        = flag.Int("rate", 1000, "records a second, for the command pace")
	producers   = flag.Int("producers", 1, "how many run at one time, for the command transact")
	duration    = flag.Duration("duration", 5*time.Second, "how long to produce")
	began       = time.Now()
)

type figures map[string]float64

// Counts the bytes of the batches that were acknowledged.
type counter struct{ bytes atomic.Int64 }

func (c *counter) OnProduceBatchWritten(_ kgo.BrokerMetadata, _ string, _ int32, batch kgo.ProduceBatchMetrics) {
	const headerBytes = 61
	c.bytes.Add(int64(headerBytes + batch.CompressedBytes))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func done(_ *kgo.Record, err error) { check(err) }

func connect(options ...kgo.Opt) *kgo.Client {
	// Enough to keep five full requests in flight. A longer queue would only prolong the run.
	bufferBytes := min(32<<20, *batchBytes*(*partitions*16))
	client, err := kgo.NewClient(append(options,
		kgo.SeedBrokers(strings.Split(*brokers, ",")...),
		kgo.DisableClientMetrics(),
		kgo.MetadataMinAge(backoff),
		kgo.RetryBackoffFn(func(int) time.Duration { return backoff }),
		kgo.UnknownTopicRetries(-1),
		kgo.DefaultProduceTopic(*topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(int32(*batchBytes)),
		kgo.ProducerLinger(0),
		kgo.MaxBufferedRecords(bufferBytes / *recordBytes),
	)...)
	check(err)
	return client
}

// Writes one record to each partition. Returns the offsets after them.
func touch(ctx context.Context, client *kgo.Client) map[int32]kgo.Offset {
	var records []*kgo.Record
	for partition := range int32(*partitions) {
		records = append(records, &kgo.Record{Partition: partition})
	}
	check(client.ProduceSync(ctx, records...).FirstErr())
	ends := map[int32]kgo.Offset{}
	for _, record := range records {
		ends[record.Partition] = kgo.NewOffset().At(record.Offset + 1)
	}
	return ends
}

// Creates the topic as soon as the cluster can, and ends when each partition has taken a record.
func create(ctx context.Context) figures {
	client := connect()
	wanted := kmsg.CreateTopicsRequestTopic{Topic: *topic, NumPartitions: int32(*partitions), ReplicationFactor: 3}
	for _, config := range strings.Fields(*configs) {
		name, value, _ := strings.Cut(config, "=")
		wanted.Configs = append(wanted.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = append(request.Topics, wanted)
	for ; ; time.Sleep(backoff) {
		response, err := request.RequestWith(ctx, client)
		if err == nil {
			err = kerr.ErrorForCode(response.Topics[0].ErrorCode)
		}
		if err == nil || errors.Is(err, kerr.TopicAlreadyExists) {
			break
		}
		if ctx.Err() != nil {
			log.Fatal(err)
		}
	}
	touch(ctx, client)
	return figures{"seconds": time.Since(began).Seconds()}
}

// The port of the first partition's leader, and the sum of all leader epochs.
func describe(ctx context.Context) figures {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: topic}}
	response, err := request.RequestWith(ctx, connect())
	check(err)
	found := figures{}
	for _, partition := range response.Topics[0].Partitions {
		found["epochs"] += float64(partition.LeaderEpoch)
		for _, broker := range response.Brokers {
			if partition.Partition == 0 && broker.NodeID == partition.Leader {
				found["port"] = float64(broker.Port)
			}
		}
	}
	return found
}

func flood(ctx context.Context) figures {
	var written counter
	client := connect(kgo.WithHooks(&written))
	touch(ctx, client)
	value := make([]byte, *recordBytes)
	rand.Read(value)
	start, sent := time.Now(), 0
	for turn := 0; time.Since(start) < *duration; turn++ {
		records, now := make([]kgo.Record, *batchBytes / *recordBytes), time.Now()
		for index := range records {
			records[index] = kgo.Record{Partition: int32(turn % *partitions), Value: value, Timestamp: now}
			client.Produce(ctx, &records[index], done)
		}
		sent += len(records)
	}
	check(client.Flush(ctx))
	return figures{"records": float64(sent), "seconds": time.Since(start).Seconds(), "bytes": float64(written.bytes.Load())}
}

// A record's latency counts from the time at which it was due, so a stalled producer hides nothing.
func pace(ctx context.Context) figures {
	var written counter
	client := connect(kgo.WithHooks(&written))
	consumer := connect(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{*topic: touch(ctx, client)}))
	// The consumer is connected to all leaders once it has read a record of each partition.
	touch(ctx, client)
	consume(ctx, consumer, *partitions, func(*kgo.Record) {})

	count, start := int(duration.Seconds()*float64(*rate)), time.Now()
	var latencies []time.Duration
	var gap time.Duration
	var consuming sync.WaitGroup
	consuming.Go(func() {
		last := make([]time.Duration, *partitions)
		consume(ctx, consumer, count, func(record *kgo.Record) {
			now := time.Since(start)
			latencies = append(latencies, now-time.Duration(binary.BigEndian.Uint64(record.Value)))
			gap, last[record.Partition] = max(gap, now-last[record.Partition]), now
		})
	})
	for number := range count {
		due := time.Duration(number) * time.Second / time.Duration(*rate)
		time.Sleep(due - time.Since(start))
		value := make([]byte, *recordBytes)
		binary.BigEndian.PutUint64(value, uint64(due))
		client.Produce(ctx, &kgo.Record{Partition: int32(number % *partitions), Value: value}, done)
	}
	consuming.Wait()
	slices.Sort(latencies)
	return figures{
		"records": float64(count), "seconds": time.Since(start).Seconds(), "bytes": float64(written.bytes.Load()),
		"p50": latencies[count/2].Seconds(), "p99": latencies[count*99/100].Seconds(), "gap": gap.Seconds(),
	}
}

// Each producer commits one transaction after the other, with one record in each of two partitions.
func transact(ctx context.Context) figures {
	value := make([]byte, *recordBytes)
	commit := func(client *kgo.Client, first int) {
		check(client.BeginTransaction())
		for partition := first; partition < first+2; partition++ {
			client.Produce(ctx, &kgo.Record{Partition: int32(partition % *partitions), Value: value}, done)
		}
		check(client.Flush(ctx))
		check(client.EndTransaction(ctx, kgo.TryCommit))
	}
	clients := make([]*kgo.Client, *producers)
	for index := range clients {
		clients[index] = connect(kgo.TransactionalID(fmt.Sprint(*topic, "-", index)))
		commit(clients[index], index)
	}
	start, each := time.Now(), make([][]time.Duration, *producers)
	var running sync.WaitGroup
	for index, client := range clients {
		running.Go(func() {
			for time.Since(start) < *duration {
				begun := time.Now()
				commit(client, index+len(each[index]))
				each[index] = append(each[index], time.Since(begun))
			}
		})
	}
	running.Wait()
	seconds, latencies := time.Since(start).Seconds(), slices.Concat(each...)
	slices.Sort(latencies)
	count := len(latencies)
	return figures{
		"transactions": float64(count), "seconds": seconds,
		"p50": latencies[count/2].Seconds(), "p99": latencies[count*99/100].Seconds(),
	}
}

func consume(ctx context.Context, consumer *kgo.Client, count int, each func(*kgo.Record)) {
	for count > 0 {
		fetches := consumer.PollFetches(ctx)
		check(fetches.Err())
		fetches.EachRecord(each)
		count -= fetches.NumRecords()
	}
}

func main() {
	flag.Parse()
	// The generator shares the cores with the servers, so it spends memory to save time.
	debug.SetGCPercent(400)
	ctx, cancel := context.WithTimeout(context.Background(), *duration+2*time.Minute)
	defer cancel()
	commands := map[string]func(context.Context) figures{
		"create": create, "describe": describe, "flood": flood, "pace": pace, "transact": transact,
	}
	command := commands[flag.Arg(0)]
	if command == nil {
		log.Fatal("usage: load [FLAGS] create|describe|flood|pace|transact")
	}
	check(json.NewEncoder(os.Stdout).Encode(command(ctx)))
}
