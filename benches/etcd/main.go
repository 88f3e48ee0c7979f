// Command etcd is the server that the benchmarks run beside Quorate. go.mod names its version.
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() {
	etcdmain.Main(os.Args)
}
