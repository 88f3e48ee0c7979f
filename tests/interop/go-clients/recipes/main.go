// Command recipes uses etcd's Go client and its package concurrency with default settings: recipes ENDPOINT...
//
// It exits with 0 if each recipe has done what it promises. The keys begin with different letters, so that they may lie in
// different shards.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const workers, rounds = 4, 10

var ctx context.Context

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func expect[T comparable](what string, got, wanted T) {
	if got != wanted {
		log.Panicf("%s: got %v, wanted %v", what, got, wanted)
	}
}

func number(client *clientv3.Client, key string) int {
	return must(strconv.Atoi(string(must(client.Get(ctx, key)).Kvs[0].Value)))
}

func sideBySide(work func(worker int)) {
	done := make(chan struct{})
	for worker := 0; worker < workers; worker++ {
		go func(worker int) {
			work(worker)
			done <- struct{}{}
		}(worker)
	}
	for worker := 0; worker < workers; worker++ {
		<-done
	}
}

func mutex(client *clientv3.Client) {
	must(client.Put(ctx, "count", "0"))
	sideBySide(func(int) {
		session := must(concurrency.NewSession(client))
		defer session.Close()
		lock := concurrency.NewMutex(session, "/lock")
		for round := 0; round < rounds; round++ {
			check(lock.Lock(ctx))
			must(client.Put(ctx, "count", strconv.Itoa(number(client, "count")+1)))
			check(lock.Unlock(ctx))
		}
	})
	expect("the count under a mutex", number(client, "count"), workers*rounds)
}

func abandonedMutex(client *clientv3.Client) {
	holder, waiter := must(concurrency.NewSession(client, concurrency.WithTTL(5))), must(concurrency.NewSession(client))
	defer waiter.Close()
	check(concurrency.NewMutex(holder, "/abandoned").Lock(ctx))
	lock := concurrency.NewMutex(waiter, "/abandoned")
	expect("a held mutex is refused", errors.Is(lock.TryLock(ctx), concurrency.ErrLocked), true)
	holder.Orphan()
	check(lock.Lock(ctx))
	expect("the time to live of the abandoned lease", must(client.TimeToLive(ctx, holder.Lease())).TTL, -1)
}

func election(client *clientv3.Client) {
	one, other := must(concurrency.NewSession(client)), must(concurrency.NewSession(client))
	defer one.Close()
	defer other.Close()
	first, second := concurrency.NewElection(one, "mayor"), concurrency.NewElection(other, "mayor")
	check(first.Campaign(ctx, "ada"))
	leaders := concurrency.NewElection(other, "mayor").Observe(ctx)
	expect("the first leader", string((<-leaders).Kvs[0].Value), "ada")
	won := make(chan error)
	go func() { won <- second.Campaign(ctx, "bob") }()
	check(first.Proclaim(ctx, "ada again"))
	expect("the proclaimed value", string((<-leaders).Kvs[0].Value), "ada again")
	check(first.Resign(ctx))
	check(<-won)
	expect("the next leader", string((<-leaders).Kvs[0].Value), "bob")
}

func transfers(client *clientv3.Client) {
	accounts := []string{"/account", "Account", "account", "zaccount"}
	for _, account := range accounts {
		must(client.Put(ctx, account, "100"))
	}
	sideBySide(func(worker int) {
		from, to := accounts[worker], accounts[(worker+1)%workers]
		for round := 0; round < rounds; round++ {
			must(concurrency.NewSTM(client, func(stm concurrency.STM) error {
				stm.Put(from, strconv.Itoa(must(strconv.Atoi(stm.Get(from)))-1))
				stm.Put(to, strconv.Itoa(must(strconv.Atoi(stm.Get(to)))+1))
				return nil
			}))
		}
	})
	for _, account := range accounts {
		expect("the balance of "+account, number(client, account), 100)
	}
}

func watch(client *clientv3.Client) {
	first := must(client.Put(ctx, "watched/0", "")).Header.Revision
	changes := client.Watch(clientv3.WithRequireLeader(ctx), "watched/", clientv3.WithPrefix(), clientv3.WithRev(first))
	for round := 1; round < rounds; round++ {
		must(client.Put(ctx, fmt.Sprint("watched/", round), ""))
	}
	for seen := 0; seen < rounds; {
		response, isOpen := <-changes
		check(response.Err())
		expect("the watch is open", isOpen, true)
		for _, event := range response.Events {
			expect("the next change", string(event.Kv.Key), fmt.Sprint("watched/", seen))
			seen++
		}
	}
}

func main() {
	var cancel context.CancelFunc
	ctx, cancel = context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	client := must(clientv3.New(clientv3.Config{Endpoints: os.Args[1:]}))
	defer client.Close()
	check(client.Sync(ctx))
	expect("the number of members", len(client.Endpoints()), len(os.Args[1:]))
	for _, recipe := range []func(*clientv3.Client){mutex, abandonedMutex, election, transfers, watch} {
		recipe(client)
	}
}
