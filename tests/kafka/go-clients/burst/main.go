// franz-go with its default settings sends 300 MB at once, so that its requests grow to 100 MiB: burst BROKER
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	client, err := kgo.NewClient(kgo.SeedBrokers(os.Args[1]))
	if err != nil {
		log.Panic(err)
	}
	defer client.Close()
	records := make([]*kgo.Record, 3000)
	for number := range records {
		value := make([]byte, 100_000)
		rand.Read(value)
		records[number] = &kgo.Record{Topic: "burst", Key: fmt.Append(nil, number), Value: value}
	}
	if err := client.ProduceSync(context.Background(), records...).FirstErr(); err != nil {
		log.Panic(err)
	}
}
