// An informer, as agents use it. Prints one line for each event: its kind, and the object's name and UID.
//
// It is built with two versions of client-go and controller-runtime: go.mod has the newest, and go-0.34.mod those that most
// agents still have.
package main

import (
	"context"
	"flag"
	"fmt"
	"net"
	"os"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/metadata/metadatainformer"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	controllercache "sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// What the informers of both libraries have in common.
type podInformer interface {
	AddEventHandler(cache.ResourceEventHandler) (cache.ResourceEventHandlerRegistration, error)
}

func main() {
	socket := flag.String("socket", "", "UNIX socket of the server")
	kubeconfig := flag.String("kubeconfig", "", "configuration of the server, in place of a socket")
	node := flag.String("node", "", "name of the node whose pods are watched")
	kind := flag.String("informer", "pods", "kind of informer: pods, protobuf (accepts no JSON), metadata or controller-runtime")
	resource := flag.String("resource", "pods", "what to watch: pods, namespaces or nodes")
	flag.Parse()
	config, err := connection(*socket, *kubeconfig)
	exitOn(err)
	ctx := context.Background()
	selector := map[string]fields.Selector{
		"pods":       fields.OneTermEqualSelector("spec.nodeName", *node),
		"namespaces": fields.Everything(),
		"nodes":      fields.OneTermEqualSelector("metadata.name", *node),
	}[*resource]
	informer, err := start(ctx, *kind, *resource, config, selector)
	exitOn(err)
	handler, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(pod any) { show("add", pod) },
		UpdateFunc: func(_, pod any) { show("update", pod) },
		DeleteFunc: func(pod any) { show("delete", pod) },
	})
	exitOn(err)
	if cache.WaitForCacheSync(ctx.Done(), handler.HasSynced) {
		fmt.Println("synced")
	}
	select {}
}

// A kubeconfig cannot name a UNIX socket. Without either, the configuration is that of every pod.
func connection(socket, kubeconfig string) (*rest.Config, error) {
	if kubeconfig != "" {
		return clientcmd.BuildConfigFromFlags("", kubeconfig)
	}
	if socket == "" {
		return rest.InClusterConfig()
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	return &rest.Config{Host: "http://node", Dial: dial}, nil
}

func start(ctx context.Context, kind, resource string, config *rest.Config, selector fields.Selector) (podInformer, error) {
	if kind == "controller-runtime" {
		object := map[string]client.Object{"pods": &corev1.Pod{}, "namespaces": &corev1.Namespace{}, "nodes": &corev1.Node{}}[resource]
		selected := map[client.Object]controllercache.ByObject{object: {Field: selector}}
		objects, err := controllercache.New(config, controllercache.Options{ByObject: selected})
		if err != nil {
			return nil, err
		}
		go func() { exitOn(objects.Start(ctx)) }()
		return objects.GetInformer(ctx, object)
	}
	if kind == "protobuf" {
		config.ContentType = "application/vnd.kubernetes.protobuf"
		config.AcceptContentTypes = config.ContentType
	}
	selectNode := func(options *metav1.ListOptions) { options.FieldSelector = selector.String() }
	var informer cache.SharedIndexInformer
	watched := schema.GroupVersionResource{Version: "v1", Resource: resource}
	if kind == "metadata" {
		informer = metadatainformer.NewFilteredMetadataInformer(
			metadata.NewForConfigOrDie(config), watched, metav1.NamespaceAll, 0, cache.Indexers{}, selectNode).Informer()
	} else {
		factory := informers.NewSharedInformerFactoryWithOptions(
			kubernetes.NewForConfigOrDie(config), 0, informers.WithTweakListOptions(selectNode))
		generic, err := factory.ForResource(watched)
		if err != nil {
			return nil, err
		}
		informer = generic.Informer()
	}
	go informer.RunWithContext(ctx)
	return informer, nil
}

func show(event string, object any) {
	if deleted, ok := object.(cache.DeletedFinalStateUnknown); ok {
		object = deleted.Obj
	}
	pod := object.(metav1.Object)
	fmt.Println(event, pod.GetName(), pod.GetUID())
}

func exitOn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
