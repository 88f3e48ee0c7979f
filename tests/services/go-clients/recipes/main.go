// Command recipes uses Consul's Go client against the agent at CONSUL_HTTP_ADDR, and checks the results.
package main

import (
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/hashicorp/consul/api/watch"
)

var scenarios = map[string]func(*api.Client){
	"keys": keys, "services": services, "lock": lock, "semaphore": semaphore, "watches": watches,
}

func main() {
	log.SetFlags(log.Lshortfile)
	if len(os.Args) != 2 || scenarios[os.Args[1]] == nil || os.Getenv(api.HTTPAddrEnvName) == "" {
		log.Fatal("usage: CONSUL_HTTP_ADDR=HOST:PORT recipes keys|services|lock|semaphore|watches")
	}
	scenarios[os.Args[1]](value(api.NewClient(api.DefaultConfig())))
}

func keys(client *api.Client) {
	kv := client.KV()
	value(kv.Put(&api.KVPair{Key: "go/a", Value: []byte("1"), Flags: 1 << 63}, nil))
	pair, meta := values(kv.Get("go/a", &api.QueryOptions{RequireConsistent: true}))
	expect(pair.Flags == 1<<63 && meta.KnownLeader && meta.LastIndex >= pair.ModifyIndex, pair, meta)
	pair.Value = []byte("changed")
	for _, want := range []bool{true, false} {
		swapped, _ := values(kv.CAS(pair, nil))
		expect(swapped == want, "the result of cas", swapped)
	}
	set := &api.TxnOp{KV: &api.KVTxnOp{Verb: api.KVSet, Key: "go/b/c", Value: []byte("2")}}
	outdated := &api.TxnOp{KV: &api.KVTxnOp{Verb: api.KVCheckIndex, Key: "go/a", Index: pair.ModifyIndex}}
	committed, response, _, err := client.Txn().Txn(api.TxnOps{set, outdated}, nil)
	expect(err == nil && !committed && response.Errors[0].OpIndex == 1, err, response)
	committed, response, _, err = client.Txn().Txn(api.TxnOps{set}, nil)
	expect(err == nil && committed && response.Results[0].KV.Key == "go/b/c", err, response)
	names, _ := values(kv.Keys("go/", "/", nil))
	expect(slices.Equal(names, []string{"go/a", "go/b/"}), names)
	value(kv.DeleteTree("go/", nil))
	pair, _ = values(kv.Get("go/a", nil))
	expect(pair == nil, pair)
}

func services(client *api.Client) {
	agent := client.Agent()
	passing := func() int {
		entries, _ := values(client.Health().Service("go", "blue", true, nil))
		return len(entries)
	}
	register(client, "go")
	expect(passing() == 0, "a new check passes")
	check(agent.UpdateTTL("service:go", "fine", api.HealthPassing))
	expect(passing() == 1, "a renewed check does not pass")
	check(agent.EnableServiceMaintenance("go", "upgrade"))
	expect(passing() == 0, "an instance in maintenance passes")
	check(agent.DisableServiceMaintenance("go"))
	expect(passing() == 1 && value(agent.Checks())["service:go"].Output == "fine", "the check after maintenance")
	entries, _ := values(client.Catalog().Service("go", "", &api.QueryOptions{AllowStale: true}))
	expect(len(entries) == 1 && entries[0].ServicePort == 1 && entries[0].ServiceMeta["version"] == "2", entries)
	expect(value(agent.NodeName()) != "" && value(client.Status().Leader()) != "", "a name is empty")
	expect(len(value(agent.Members(false))) == len(value(client.Status().Peers())), "members and peers differ")
	check(agent.ServiceDeregister("go"))
	expect(value(agent.Services())["go"] == nil, "the instance has stayed")
}

func register(client *api.Client, name string) {
	check(client.Agent().ServiceRegister(&api.AgentServiceRegistration{
		Name: name, Address: "127.0.0.1", Port: 1, Tags: []string{"blue"}, Meta: map[string]string{"version": "2"},
		Check: &api.AgentServiceCheck{TTL: "10m"},
	}))
}

func lock(client *api.Client) {
	// A contender that loses a race sleeps for five seconds, so there are only two.
	contend(2, 1, func() func() error {
		held := value(client.LockKey("go-lock"))
		value(held.Lock(nil))
		return held.Unlock
	})
	held := value(client.LockKey("go-lock"))
	lost := value(held.Lock(nil))
	pair, _ := values(client.KV().Get("go-lock", nil))
	value(client.Session().Destroy(pair.Session, nil))
	<-lost
	check(value(client.LockKey("go-lock")).Destroy())
}

func semaphore(client *api.Client) {
	contend(6, 2, func() func() error {
		held := value(client.SemaphorePrefix("go-semaphore", 2))
		value(held.Acquire(nil))
		return held.Release
	})
	check(value(client.SemaphorePrefix("go-semaphore", 2)).Destroy())
}

// contend lets each contender enter once. The first ones stay until `limit` of them are inside.
func contend(contenders int, limit int32, enter func() func() error) {
	var inside atomic.Int32
	var all sync.WaitGroup
	full := make(chan struct{})
	fill := sync.OnceFunc(func() { close(full) })
	for range contenders {
		all.Go(func() {
			leave := enter()
			count := inside.Add(1)
			expect(count <= limit, count, "are inside")
			if count == limit {
				fill()
			}
			<-full
			time.Sleep(200 * time.Millisecond)
			inside.Add(-1)
			check(leave())
		})
	}
	all.Wait()
}

func watches(client *api.Client) {
	put := func(key string) func() {
		return func() { value(client.KV().Put(&api.KVPair{Key: key}, nil)) }
	}
	follow(client, map[string]any{"type": "key", "key": "plan/a"}, put("plan/a"),
		func(pair *api.KVPair) bool { return pair != nil })
	follow(client, map[string]any{"type": "keyprefix", "prefix": "plan/"}, put("plan/b"),
		func(pairs api.KVPairs) bool { return len(pairs) == 2 })
	follow(client, map[string]any{"type": "services"}, func() { register(client, "plan") },
		func(tags map[string][]string) bool { return slices.Equal(tags["plan"], []string{"blue"}) })
	follow(client, map[string]any{"type": "service", "service": "plan", "passingonly": true},
		func() { check(client.Agent().PassTTL("service:plan", "")) },
		func(entries []*api.ServiceEntry) bool { return len(entries) == 1 })
	follow(client, map[string]any{"type": "checks", "state": "warning"},
		func() { check(client.Agent().WarnTTL("service:plan", "")) },
		func(checks []*api.HealthCheck) bool { return len(checks) == 1 })
	follow(client, map[string]any{"type": "service", "service": "plan"},
		func() { check(client.Agent().ServiceDeregister("plan")) },
		func(entries []*api.ServiceEntry) bool { return len(entries) == 0 })
}

// follow runs a watch plan, makes a change after its first result, and returns when a result shows the change.
func follow[T any](client *api.Client, parameters map[string]any, change func(), shows func(T) bool) {
	plan := value(watch.Parse(parameters))
	changed := false
	plan.Handler = func(_ uint64, untyped any) {
		result, _ := untyped.(T)
		if !changed {
			expect(!shows(result), "the first result has the change", result)
			changed = true
			change()
		} else if shows(result) {
			plan.Stop()
		}
	}
	check(plan.RunWithClientAndLogger(client, log.New(fatalWriter{os.Stderr}, "", 0)))
}

// fatalWriter ends the program when a plan logs an error, because the plan would only try again.
type fatalWriter struct{ output io.Writer }

func (writer fatalWriter) Write(line []byte) (int, error) {
	defer os.Exit(1)
	return writer.output.Write(line)
}

func expect(holds bool, details ...any) {
	if !holds {
		panic(fmt.Sprintln(details...))
	}
}

func check(err error) {
	expect(err == nil, err)
}

func value[T any](result T, err error) T {
	check(err)
	return result
}

func values[T, U any](first T, second U, err error) (T, U) {
	check(err)
	return first, second
}
