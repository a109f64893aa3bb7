// Command agent prints the pods that come to its node and leave it, with the team of their namespace. It uses informers,
// and docs/guides/porting.md ports it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

func main() {
	log.Fatal(watchPods(context.Background()))
}

func watchPods(ctx context.Context) error {
	config, err := rest.InClusterConfig()
	if err != nil {
		return err
	}
	client := kubernetes.NewForConfigOrDie(config)

	cluster := informers.NewSharedInformerFactory(client, 0)
	namespaces := cluster.Core().V1().Namespaces().Lister()
	cluster.Start(ctx.Done())
	cluster.WaitForCacheSync(ctx.Done())
	onAdd := func(pod *corev1.Pod) {
		team := "unknown"
		if namespace, err := namespaces.Get(pod.Namespace); err == nil {
			team = namespace.Labels["team"]
		}
		added(pod, team)
	}

	onNode := informers.WithTweakListOptions(func(options *metav1.ListOptions) {
		options.FieldSelector = "spec.nodeName=" + os.Getenv("NODE_NAME")
	})
	pods := informers.NewSharedInformerFactoryWithOptions(client, 0, onNode).Core().V1().Pods().Informer()
	_, err = pods.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: func(object any) { onAdd(object.(*corev1.Pod)) },
		DeleteFunc: func(object any) {
			if missed, ok := object.(cache.DeletedFinalStateUnknown); ok {
				object = missed.Obj
			}
			deleted(object.(*corev1.Pod))
		},
	})
	if err != nil {
		return err
	}
	pods.Run(ctx.Done())
	return ctx.Err()
}

func added(pod *corev1.Pod, team string) {
	fmt.Printf("added %s/%s, team %s\n", pod.Namespace, pod.Name, team)
}

func deleted(pod *corev1.Pod) { fmt.Printf("deleted %s/%s\n", pod.Namespace, pod.Name) }
