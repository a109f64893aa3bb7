// An agent with an informer for all pods and a leader-election lease, both with the usual settings of client-go.
//
// It prints "pods" with the name and the label "round" of each pod after a change, "leading" and "lost" for its lease, and
// "refused" if a new connection is. An argument replaces the address of the API server.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

func main() {
	config, err := rest.InClusterConfig()
	if err != nil {
		log.Fatal(err)
	}
	if len(os.Args) > 1 {
		config.Host = "https://" + os.Args[1]
	}
	client, name := kubernetes.NewForConfigOrDie(config), os.Getenv("HOSTNAME")
	informer := informers.NewSharedInformerFactory(client, 0).Core().V1().Pods().Informer()
	go informer.RunWithContext(context.Background())
	go showPods(informer.GetStore())
	go keepConnecting(strings.TrimPrefix(config.Host, "https://"))
	for {
		leaderelection.RunOrDie(context.Background(), leaderelection.LeaderElectionConfig{
			Lock: &resourcelock.LeaseLock{
				LeaseMeta:  metav1.ObjectMeta{Namespace: "default", Name: name},
				Client:     client.CoordinationV1(),
				LockConfig: resourcelock.ResourceLockConfig{Identity: name},
			},
			LeaseDuration: 15 * time.Second,
			RenewDeadline: 10 * time.Second,
			RetryPeriod:   2 * time.Second,
			Callbacks: leaderelection.LeaderCallbacks{
				OnStartedLeading: func(context.Context) { fmt.Println("leading") },
				OnStoppedLeading: func() { fmt.Println("lost") },
			},
		})
	}
}

func showPods(store cache.Store) {
	var last []string
	for range time.Tick(100 * time.Millisecond) {
		var pods []string
		for _, object := range store.List() {
			pod := object.(metav1.Object)
			pods = append(pods, pod.GetName()+"="+pod.GetLabels()["round"])
		}
		if slices.Sort(pods); !slices.Equal(pods, last) {
			fmt.Println("pods", strings.Join(pods, " "))
			last = pods
		}
	}
}

func keepConnecting(address string) {
	for range time.Tick(100 * time.Millisecond) {
		connection, err := net.DialTimeout("tcp", address, 10*time.Second)
		if err == nil {
			connection.Close()
		} else if !errors.Is(err, syscall.ECONNRESET) {
			fmt.Println("refused", err)
		}
	}
}
