// franz-go with its default settings: franz BROKER
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const topic, perCodec = "franz", 200

var codecs = []kgo.CompressionCodec{
	kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(os.Args[1]))...)
	check(err)
	return client
}

func createTopic(ctx context.Context) {
	client := connect()
	defer client.Close()
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: 3, ReplicationFactor: -1}}
	response, err := request.RequestWith(ctx, client)
	check(err)
	check(kerr.ErrorForCode(response.Topics[0].ErrorCode))
}

func produce(ctx context.Context, codec kgo.CompressionCodec, first int) {
	client := connect(kgo.ProducerBatchCompression(codec))
	defer client.Close()
	var records []*kgo.Record
	for number := first; number < first+perCodec; number++ {
		records = append(records, &kgo.Record{Topic: topic, Key: fmt.Append(nil, number), Value: fmt.Appendf(nil, "%0100d", number)})
	}
	check(client.ProduceSync(ctx, records...).FirstErr())
}

// A new member of the group must read exactly the numbers from first on, and each partition in order.
func consume(ctx context.Context, first int) {
	client := connect(kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic))
	defer client.Close()
	last := map[int32]int{}
	for count := 0; count < perCodec; {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		for _, record := range fetches.Records() {
			number, err := strconv.Atoi(string(record.Value))
			check(err)
			if previous, seen := last[record.Partition]; number < first || seen && number <= previous {
				log.Panicf("record %d is repeated or out of order", number)
			}
			last[record.Partition] = number
			count++
		}
	}
	check(client.CommitUncommittedOffsets(ctx))
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	createTopic(ctx)
	for index, codec := range codecs {
		produce(ctx, codec, index*perCodec)
		consume(ctx, index*perCodec)
	}
}
