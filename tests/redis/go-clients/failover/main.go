// Command failover is go-redis with default settings, for test_client_failover.py: MODE PORT...
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

const keys = 32

func connect(mode string, ports []string) redis.UniversalClient {
	var nodes []string
	for _, port := range ports {
		nodes = append(nodes, "127.0.0.1:"+port)
	}
	switch mode {
	case "plain":
		return redis.NewClient(&redis.Options{Addr: nodes[0]})
	case "cluster":
		return redis.NewClusterClient(&redis.ClusterOptions{Addrs: nodes})
	default:
		return redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: nodes})
	}
}

func writeAndRead(client redis.UniversalClient, key, value string) error {
	if err := client.Set(context.Background(), key, value, 0).Err(); err != nil {
		return err
	}
	read, err := client.Get(context.Background(), key).Result()
	if err == redis.Nil || (err == nil && read != value) {
		log.Fatal("a read has missed a write")
	}
	return err
}

func main() {
	client := connect(os.Args[1], os.Args[2:])
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		errors := 0
		for key := 0; key < keys; {
			if err := writeAndRead(client, fmt.Sprint("key", key), input.Text()); err != nil {
				log.Print(err)
				errors++
				time.Sleep(100 * time.Millisecond)
			} else {
				key++
			}
		}
		fmt.Println(errors)
	}
}
