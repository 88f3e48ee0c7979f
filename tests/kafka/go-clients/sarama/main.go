// Sarama with its default settings, except where its API demands others: sarama BROKER
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
)

const topic, perCodec = "sarama", 200

var codecs = []sarama.CompressionCodec{
	sarama.CompressionNone, sarama.CompressionGZIP, sarama.CompressionSnappy, sarama.CompressionLZ4, sarama.CompressionZSTD,
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func produce(codec sarama.CompressionCodec, first int) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Producer.Compression = codec
	producer, err := sarama.NewSyncProducer(os.Args[1:], config)
	check(err)
	var messages []*sarama.ProducerMessage
	for number := first; number < first+perCodec; number++ {
		value := sarama.StringEncoder(fmt.Sprintf("%0100d", number))
		messages = append(messages, &sarama.ProducerMessage{Topic: topic, Key: value, Value: value})
	}
	check(producer.SendMessages(messages))
	check(producer.Close())
}

// A member must read exactly the numbers from first on, and each partition in order.
type member struct {
	first int
	count atomic.Int32
	done  context.CancelFunc
}

func (*member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m *member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	previous := m.first - 1
	for message := range claim.Messages() {
		number, err := strconv.Atoi(string(message.Value))
		check(err)
		if number <= previous {
			log.Panicf("record %d is repeated or out of order", number)
		}
		previous = number
		session.MarkMessage(message, "")
		if m.count.Add(1) == perCodec {
			m.done()
		}
	}
	return nil
}

func consume(first int) {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group, err := sarama.NewConsumerGroup(os.Args[1:], topic, config)
	check(err)
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	handler := &member{first: first, done: cancel}
	for ctx.Err() == nil {
		check(group.Consume(ctx, []string{topic}, handler))
	}
	check(group.Close())
	if count := handler.count.Load(); count != perCodec {
		log.Panicf("read %d records instead of %d", count, perCodec)
	}
}

func main() {
	admin, err := sarama.NewClusterAdmin(os.Args[1:], sarama.NewConfig())
	check(err)
	check(admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: 3, ReplicationFactor: 1}, false))
	for index, codec := range codecs {
		produce(codec, index*perCodec)
		consume(index * perCodec)
	}
	topics, err := admin.ListTopics()
	check(err)
	groups, err := admin.ListConsumerGroups()
	check(err)
	if topics[topic].NumPartitions != 3 || groups[topic] != "consumer" {
		log.Panicf("wrong lists: %v, %v", topics, groups)
	}
	check(admin.DeleteConsumerGroup(topic))
	check(admin.DeleteTopic(topic))
	check(admin.Close())
}
