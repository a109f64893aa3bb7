package main

import (
	"context"
	"io"
	"log"
	"net/http"
	"net/url"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	apiwatch "k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	typed "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
)

// podClient uses client-go without its rate limit. Without a content type, client-go prefers protobuf.
func podClient(contentType, namespace string) typed.PodInterface {
	config := restConfig()
	config.ContentType, config.QPS = contentType, -1
	return kubernetes.NewForConfigOrDie(config).CoreV1().Pods(namespace)
}

func onNode() metav1.ListOptions {
	return metav1.ListOptions{FieldSelector: "spec.nodeName=" + *node}
}

func lister(contentType string) func(context.Context) []corev1.Pod {
	client := podClient(contentType, "")
	return func(ctx context.Context) []corev1.Pod {
		pods, err := client.List(ctx, onNode())
		check(err)
		return pods.Items
	}
}

func list(contentType string) caller {
	pods := lister(contentType)
	return func(ctx context.Context) int { return len(pods(ctx)) }
}

// streamingList makes the request with which an informer begins.
func streamingList() caller {
	client, options := podClient("", ""), onNode()
	options.SendInitialEvents, options.AllowWatchBookmarks = new(true), true
	options.ResourceVersionMatch = metav1.ResourceVersionMatchNotOlderThan
	return func(ctx context.Context) (pods int) {
		stream, err := client.Watch(ctx, options)
		check(err)
		defer stream.Stop()
		for event := range stream.ResultChan() {
			if event.Type != apiwatch.Added {
				break
			}
			pods++
		}
		return pods
	}
}

// get closes the connection after each call.
func get() caller {
	config := restConfig()
	httpClient, err := rest.HTTPClientFor(config)
	check(err)
	client, err := kubernetes.NewForConfigAndClient(config, httpClient)
	check(err)
	return func(ctx context.Context) int {
		_, err := client.CoreV1().Pods("default").Get(ctx, *podName, metav1.GetOptions{})
		check(err)
		utilnet.CloseIdleConnectionsFor(httpClient.Transport)
		return 1
	}
}

// gets keeps its connection.
func gets() caller {
	client := podClient("", "default")
	return series(lister(""), func(ctx context.Context, pod *corev1.Pod) {
		_, err := client.Get(ctx, pod.Name, metav1.GetOptions{})
		check(err)
	})
}

// lookups asks the socket of the Kubernetes API for pods by their UID.
func lookups() caller {
	client, err := rest.HTTPClientFor(restConfig())
	check(err)
	return series(lister(""), func(ctx context.Context, pod *corev1.Pod) {
		query := url.Values{"uid": {string(pod.UID)}}
		if *mask != "" {
			query.Set("fields", *mask)
		}
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://node/lookup?"+query.Encode(), nil)
		check(err)
		response, err := client.Do(request)
		check(err)
		body, err := io.ReadAll(response.Body)
		check(err)
		check(response.Body.Close())
		if response.StatusCode != http.StatusOK {
			log.Fatalf("a lookup has failed: %s", body)
		}
	})
}
