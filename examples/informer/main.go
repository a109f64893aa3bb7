// Command agent prints the pods that come to its node and leave it. It uses an informer, and docs/porting.md ports it.
package main

import (
	"context"
	"flag"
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
	flag.Parse()
	log.Fatal(watchPods(context.Background()))
}

func watchPods(ctx context.Context) error {
	config, err := rest.InClusterConfig()
	if err != nil {
		return err
	}
	onNode := informers.WithTweakListOptions(func(options *metav1.ListOptions) {
		options.FieldSelector = "spec.nodeName=" + os.Getenv("NODE_NAME")
	})
	factory := informers.NewSharedInformerFactoryWithOptions(kubernetes.NewForConfigOrDie(config), 0, onNode)
	pods := factory.Core().V1().Pods().Informer()
	_, err = pods.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: func(object any) { added(object.(*corev1.Pod)) },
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

func added(pod *corev1.Pod) { fmt.Println("added", pod.Namespace+"/"+pod.Name) }

func deleted(pod *corev1.Pod) { fmt.Println("deleted", pod.Namespace+"/"+pod.Name) }
