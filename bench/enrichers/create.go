package main

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"strings"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/clientcmd"
)

const parallelRequests = 8

// forEachObject changes objects of the core group, in any order. kubectl would take many minutes for thousands.
func forEachObject(ctx context.Context, input io.Reader, change func(context.Context, dynamic.ResourceInterface, *unstructured.Unstructured)) {
	config, err := clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG"))
	check(err)
	config.QPS, config.Timeout = -1, syncTime
	client := dynamic.NewForConfigOrDie(config)

	objects := make(chan *unstructured.Unstructured)
	var workers sync.WaitGroup
	for range parallelRequests {
		workers.Go(func() {
			for object := range objects {
				kind := schema.GroupVersionResource{Version: "v1", Resource: strings.ToLower(object.GetKind()) + "s"}
				change(ctx, client.Resource(kind).Namespace(object.GetNamespace()), object)
			}
		})
	}
	for decoder := json.NewDecoder(input); decoder.More(); {
		object := &unstructured.Unstructured{}
		check(decoder.Decode(object))
		objects <- object
	}
	close(objects)
	workers.Wait()
}

// create creates an object with its status.
func create(ctx context.Context, resource dynamic.ResourceInterface, object *unstructured.Unstructured) {
	created, err := resource.Create(ctx, object, metav1.CreateOptions{})
	check(err)
	if status, ok := object.Object["status"]; ok {
		created.Object["status"] = status
		_, err = resource.UpdateStatus(ctx, created, metav1.UpdateOptions{FieldManager: "kubelet"})
		check(err)
	}
}

func deleteAtOnce(ctx context.Context, resource dynamic.ResourceInterface, object *unstructured.Unstructured) {
	check(resource.Delete(ctx, object.GetName(), *metav1.NewDeleteOptions(0)))
}
