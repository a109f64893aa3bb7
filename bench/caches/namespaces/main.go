// Fills an informer with the namespaces of a cluster, and prints as JSON how long that has taken. With --create, it
// creates namespaces instead, and with --relay it stands before the API server and refuses some requests. With --pods, it
// creates pods, and prints how soon a handler of the library has each with its namespace.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

const (
	parallelRequests = 8
	refusedEach      = 4
)

var (
	kubeconfig = flag.String("kubeconfig", "", "the configuration of client-go")
	httpSocket = flag.String("kubernetes-socket", "", "the socket of the Kubernetes API of pods-api, in place of a configuration")
	count      = flag.Int("create", 0, "create the namespaces with numbers below this one")
	lowest     = flag.Int("first", 0, "the number of the first namespace to create")
	isRelay    = flag.Bool("relay", false, "print the address of a relay to the API server, and serve until the input ends")
	podCount   = flag.Int("pods", 0, "create this many pods")
	isAtOnce   = flag.Bool("at-once", false, "create all pods at once")
	namespace  = flag.String("namespace", "", "the namespace of the pods")
	node       = flag.String("node", "", "the node of the pods")
	socket     = flag.String("socket", "", "the socket of pods-api")
)

func main() {
	flag.Parse()
	config, err := connection()
	check(err)
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute)
	defer cancel()
	switch {
	case *count > 0:
		create(ctx, config)
	case *isRelay:
		relay(config)
	case *podCount > 0:
		timePods(ctx, config)
	default:
		fill(ctx, config)
	}
}

func connection() (*rest.Config, error) {
	if *httpSocket == "" {
		return clientcmd.BuildConfigFromFlags("", *kubeconfig)
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", *httpSocket)
	}
	return &rest.Config{Host: "http://node", Dial: dial}, nil
}

// fill runs an informer with the defaults of client-go.
func fill(ctx context.Context, config *rest.Config) {
	client := kubernetes.NewForConfigOrDie(config)
	// pods-api has its connection, too, before a client asks for namespaces.
	_, err := client.Discovery().ServerVersion()
	check(err)
	informer := informers.NewSharedInformerFactory(client, 0).Core().V1().Namespaces().Informer()

	start := time.Now()
	go informer.RunWithContext(ctx)
	// WaitForCacheSync looks only each 100 ms.
	check(wait.PollUntilContextTimeout(ctx, time.Millisecond, 2*time.Minute, true, func(context.Context) (bool, error) {
		return informer.HasSynced(), nil
	}))
	micros := time.Since(start).Microseconds()
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{"micros": micros, "namespaces": len(informer.GetStore().ListKeys())}))
}

// create creates namespaces as `kubectl create namespace` does. kubectl would take many minutes for thousands.
func create(ctx context.Context, config *rest.Config) {
	config.QPS = -1
	namespaces := kubernetes.NewForConfigOrDie(config).CoreV1().Namespaces()
	var workers sync.WaitGroup
	for first := range parallelRequests {
		workers.Go(func() {
			for number := *lowest + first; number < *count; number += parallelRequests {
				namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("team-%d", number)}}
				_, err := namespaces.Create(ctx, namespace, metav1.CreateOptions{FieldManager: "kubectl-create"})
				check(err)
			}
		})
	}
	workers.Wait()
}

// relay answers each fourth request for namespaces as a busy API server does, beginning with the first one.
func relay(config *rest.Config) {
	target, err := url.Parse(config.Host)
	check(err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport, err = rest.TransportFor(config)
	check(err)
	proxy.FlushInterval = -1
	proxy.ErrorLog = log.New(io.Discard, "", 0)

	var requests atomic.Int64
	handler := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/v1/namespaces" && requests.Add(1)%refusedEach == 1 {
			w.Header().Set("Retry-After", "1")
			http.Error(w, "Too many requests, please try again later.", http.StatusTooManyRequests)
			return
		}
		proxy.ServeHTTP(w, r)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	go func() { check(http.Serve(listener, http.HandlerFunc(handler))) }()
	fmt.Printf("http://%s\n", listener.Addr())
	_, err = io.Copy(io.Discard, os.Stdin)
	check(err)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
