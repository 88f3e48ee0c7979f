// Command load is the generator of benches/beside-consul.py. It reads one phase a line, and prints that phase's figures as JSON.
package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

var (
	addresses = flag.String("servers", "", "HOST:PORT of each node that takes queries, with commas between them")
	hosts     = flag.String("agents", "", "the same for the nodes that take the requests of instances")
	instances = flag.Int("instances", 1000, "how many instances are registered")
	services  = flag.Int("services", 100, "how many services they belong to")
	queries   = flag.Int("queries", 1000, "how many blocking queries wait")
	rate      = flag.Int("rate", 20, "changes a second")
	ttl       = flag.Duration("ttl", 10*time.Minute, "the TTL of each check")
	renewal   = flag.Duration("renewal", 10*time.Second, "how often each check is renewed")
	duration  = flag.Duration("duration", 10*time.Second, "how long a paced phase takes")
	timeout   = flag.Duration("timeout", 10*time.Minute, "the longest time of any phase")
)

const writers = 48

type figures map[string]float64

// change is the latest change of a service, which its queries must see.
type change struct {
	began time.Time
	// The check's new output, which no earlier result has.
	marker []byte
	unseen sync.WaitGroup
}

type generator struct {
	servers  []string
	agents   []string
	client   *http.Client
	changes  []atomic.Pointer[change]
	warning  []bool
	needless atomic.Int64
	mutex    sync.Mutex
	delays   []float64
}

func main() {
	flag.Parse()
	if *addresses == "" || *hosts == "" || *services < 1 || *instances < *services || *queries < *services || *rate < 1 {
		log.Fatal("-servers and -agents are required, and each service needs an instance and a query")
	}
	g := &generator{
		servers: strings.Split(*addresses, ","),
		agents:  strings.Split(*hosts, ","),
		client:  &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: *queries + writers, DisableCompression: true}},
		changes: make([]atomic.Pointer[change], *services),
		warning: make([]bool, *instances),
	}
	phases := map[string]func() figures{"register": g.register, "watch": g.watch, "renew": g.renew, "change": g.change}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		phase := phases[lines.Text()]
		if phase == nil {
			log.Fatalf("there is no phase %q", lines.Text())
		}
		began, needless := time.Now(), g.needless.Load()
		alarm := time.AfterFunc(*timeout, func() { log.Fatalf("the phase took more than %s", *timeout) })
		found := phase()
		alarm.Stop()
		found["seconds"], found["needless"] = time.Since(began).Seconds(), float64(g.needless.Load()-needless)
		if err := json.NewEncoder(os.Stdout).Encode(found); err != nil {
			log.Fatal(err)
		}
	}
}

// call sends a request to a node. An instance always uses the same node, because in Consul only that one knows its check.
func (g *generator) call(node int, method, path, body string) ([]byte, string) {
	nodes := g.agents
	if method == "GET" {
		nodes = g.servers
	}
	request, err := http.NewRequest(method, "http://"+nodes[node%len(nodes)]+"/v1/"+path, strings.NewReader(body))
	if err != nil {
		log.Fatal(err)
	}
	response, err := g.client.Do(request)
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	reply, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		log.Fatalf("%s %s: %s %s %v", method, path, response.Status, reply, err)
	}
	return reply, response.Header.Get("X-Consul-Index")
}

// each calls `work` with the numbers below `count`, at most one for each `interval`.
func each(count int, interval time.Duration, work func(int)) {
	var next atomic.Int64
	var all sync.WaitGroup
	began := time.Now()
	for range writers {
		all.Go(func() {
			for number := int(next.Add(1) - 1); number < count; number = int(next.Add(1) - 1) {
				time.Sleep(time.Until(began.Add(time.Duration(number) * interval)))
				work(number)
			}
		})
	}
	all.Wait()
}

// register returns when the catalog has all instances.
func (g *generator) register() figures {
	// Neighbours belong to one service, so its instances are on different agents.
	perService := *instances / *services
	each(*instances, 0, func(number int) {
		g.call(number, "PUT", "agent/service/register", fmt.Sprintf(
			`{"Name":"s%d","ID":"i%d","Address":"127.0.0.1","Port":%d,"Tags":["v1"],"Check":{"TTL":"%s","Status":"passing"}}`,
			number/perService, number, 1+number%60000, *ttl))
	})
	for {
		checks, _ := g.call(0, "GET", "health/state/passing", "")
		if bytes.Count(checks, []byte(`"service:i`)) == *instances {
			return figures{}
		}
		time.Sleep(time.Second)
	}
}

// watch starts the blocking queries, and returns when each has its first result.
func (g *generator) watch() figures {
	each(*queries, 0, func(number int) {
		service := number % *services
		path := fmt.Sprintf("health/service/s%d?wait=10m", service)
		_, index := g.call(number, "GET", path, "")
		go g.follow(number, service, path, index)
	})
	return figures{}
}

// follow counts each result that does not bring a change of its service as needless.
func (g *generator) follow(node, service int, path, index string) {
	var seen *change
	for {
		var result []byte
		result, index = g.call(node, "GET", path+"&index="+index, "")
		latest := g.changes[service].Load()
		if latest == seen || !bytes.Contains(result, latest.marker) {
			g.needless.Add(1)
			continue
		}
		seen = latest
		g.mutex.Lock()
		g.delays = append(g.delays, time.Since(latest.began).Seconds())
		g.mutex.Unlock()
		latest.unseen.Done()
	}
}

// renew sends heartbeats that change nothing, and leaves out those for which a slow system has no time.
// It must come before any change.
func (g *generator) renew() figures {
	interval, end := *renewal/time.Duration(*instances), time.Now().Add(*duration)
	var sent atomic.Int64
	each(int(*duration/interval), interval, func(number int) {
		if number %= *instances; time.Now().Before(end) {
			g.call(number, "PUT", fmt.Sprintf("agent/check/pass/service:i%d", number), "")
			sent.Add(1)
		}
	})
	return figures{"renewals": float64(sent.Load())}
}

// change flips the status of checks, one service after the other. A delay runs from the request until a query has the result.
func (g *generator) change() figures {
	count, random := *rate*int(duration.Seconds()), rand.New(rand.NewPCG(1, 1))
	began := time.Now()
	var all sync.WaitGroup
	for number := range count {
		time.Sleep(time.Until(began.Add(time.Duration(number) * time.Second / time.Duration(*rate))))
		service := number % *services
		if earlier := g.changes[service].Load(); earlier != nil {
			earlier.unseen.Wait()
		}
		perService := *instances / *services
		instance := service*perService + random.IntN(perService)
		g.warning[instance] = !g.warning[instance]
		verb := map[bool]string{true: "warn", false: "pass"}[g.warning[instance]]
		next := &change{began: time.Now(), marker: fmt.Appendf(nil, "change-%d.", number)}
		next.unseen.Add((*queries - service + *services - 1) / *services)
		g.changes[service].Store(next)
		all.Go(func() {
			g.call(instance, "PUT", fmt.Sprintf("agent/check/%s/service:i%d?note=%s", verb, instance, next.marker), "")
			next.unseen.Wait()
		})
	}
	all.Wait()
	slices.Sort(g.delays)
	return figures{"changes": float64(count), "p50": g.delays[len(g.delays)/2], "p99": g.delays[len(g.delays)*99/100]}
}
