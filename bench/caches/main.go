// Fills one cache with the pods of a node, and prints as JSON what that has cost this process. With --call, it
// makes single calls instead, whose cost the bench also measures in the server.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"log"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	"pods-api/clients/go/podsapi"
)

var (
	kubeconfig = flag.String("kubeconfig", "", "the configuration of client-go")
	socket     = flag.String("socket", "", "the UNIX socket of the server, without a kubeconfig")
	node       = flag.String("node", "", "the node whose pods client-go reads; without it, the library runs")
	callName   = flag.String("call", "", "a call that calls.go names; or trace, events or latencies")
	podName    = flag.String("name", "", "the pod of a get")
	token      = flag.String("token", "", "a token to show instead of the client certificate of the kubeconfig")
	mask       = flag.String("mask", "", "the field mask")
	kubelet    = flag.String("kubelet", "", "the kubelet's socket, for latencies")
	cgroup     = flag.String("cgroup", "", "the directory of a cgroup that never waits for a CPU, for latencies")
	join       = flag.String("join", "", "the directories of the cgroups to run in, separated by commas")
)

type cost struct {
	Pods        int     `json:"pods"`
	Micros      int64   `json:"micros"`
	HeapBytes   uint64  `json:"heap_bytes"`
	Allocations float64 `json:"allocations"`
}

func main() {
	flag.Parse()
	for _, directory := range strings.FieldsFunc(*join, func(r rune) bool { return r == ',' }) {
		check(os.WriteFile(filepath.Join(directory, "cgroup.procs"), []byte("0"), 0))
	}
	if *callName == "trace" {
		trace(context.Background())
		return
	}
	if *callName == "events" {
		recordEvents(context.Background())
		return
	}
	if *callName == "latencies" {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Hour)
		defer cancel()
		latencies(ctx)
		return
	}
	if *callName != "" {
		repeat(*callName)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	run := library
	if *node != "" {
		run = informer
	}
	check(json.NewEncoder(os.Stdout).Encode(run(ctx)))
}

func library(ctx context.Context) cost {
	var pods *podsapi.Cache
	result := measure(func() {
		pods = podsapi.StartCache(ctx, podsapi.Options{Socket: *socket, Fields: strings.Split(*mask, ",")})
		check(pods.WaitForSync(ctx))
	})
	listed := pods.List()
	result.Pods = len(listed)
	id := listed[0].Status.ContainerStatuses[0].ContainerID
	result.Allocations = testing.AllocsPerRun(1000, func() {
		if _, ok := pods.ByContainerID(id); !ok {
			log.Fatalf("the container %s is not found", id)
		}
	})
	return result
}

func restConfig() *rest.Config {
	if *kubeconfig == "" {
		return &rest.Config{Host: "http://node", Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", *socket)
		}}
	}
	config, err := clientcmd.BuildConfigFromFlags("", *kubeconfig)
	check(err)
	if *token != "" {
		config = rest.AnonymousClientConfig(config)
		config.BearerToken = *token
	}
	return config
}

// The informer has the defaults of client-go: it keeps whole pods, and has no index of containers or addresses.
func newInformer() cache.SharedIndexInformer {
	config := restConfig()
	ofNode := informers.WithTweakListOptions(func(o *metav1.ListOptions) { o.FieldSelector = "spec.nodeName=" + *node })
	factory := informers.NewSharedInformerFactoryWithOptions(kubernetes.NewForConfigOrDie(config), 0, ofNode)
	return factory.Core().V1().Pods().Informer()
}

func informer(ctx context.Context) cost {
	pods := newInformer()
	result := measure(func() {
		go pods.RunWithContext(ctx)
		cache.WaitForCacheSync(ctx.Done(), pods.HasSynced)
		check(ctx.Err())
	})
	result.Pods = len(pods.GetStore().ListKeys())
	return result
}

// measure returns the CPU time of all threads during sync, and the heap that stays in use after it.
func measure(sync func()) cost {
	heap := liveHeap()
	start := cpuTime()
	sync()
	spent := cpuTime() - start
	return cost{Micros: spent.Microseconds(), HeapBytes: liveHeap() - heap}
}
