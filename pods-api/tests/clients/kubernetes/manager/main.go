// A manager of controller-runtime with leader election. It prints the pods, nodes and namespaces in its cache, in the
// format that ../../agents/README.md describes. As the leader, it copies the label "round" of each ConfigMap to the
// annotation "reconciled". It also adds a finalizer to the pods with the label "held=true", and removes it from others.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/config"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/log"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/manager/signals"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

func main() {
	log.SetLogger(klog.Background())
	ctx := signals.SetupSignalHandler()
	connection := config.GetConfigOrDie()
	connection.Wrap(func(next http.RoundTripper) http.RoundTripper { return requestLog{next} })
	controllers, err := manager.New(connection, manager.Options{
		LeaderElection:                true,
		LeaderElectionID:              "manager",
		LeaderElectionReleaseOnCancel: true,
		// A manager ends when it loses its lease. This one must keep its watches over an outage of the API server.
		LeaseDuration: ptr.To(15 * time.Minute),
		RenewDeadline: ptr.To(10 * time.Minute),
	})
	exitOn(err)
	resources := map[string]client.Object{"pods": &corev1.Pod{}, "nodes": &corev1.Node{}, "namespaces": &corev1.Namespace{}}
	for resource, object := range resources {
		informer, err := controllers.GetCache().GetInformer(ctx, object)
		exitOn(err)
		_, err = informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc:    func(object any) { show("apply", resource, object) },
			UpdateFunc: func(_, object any) { show("apply", resource, object) },
			DeleteFunc: func(object any) { show("delete", resource, object) },
		})
		exitOn(err)
	}
	exitOn(builder.ControllerManagedBy(controllers).For(&corev1.ConfigMap{}).Complete(annotator{controllers.GetClient()}))
	exitOn(builder.ControllerManagedBy(controllers).For(&corev1.Pod{}).Complete(holder{controllers.GetClient()}))
	exitOn(controllers.Start(ctx))
}

type annotator struct{ client.Client }

func (a annotator) Reconcile(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
	var object corev1.ConfigMap
	if err := a.Get(ctx, request.NamespacedName, &object); err != nil {
		return reconcile.Result{}, client.IgnoreNotFound(err)
	}
	if object.Labels["round"] == object.Annotations["reconciled"] {
		return reconcile.Result{}, nil
	}
	metav1.SetMetaDataAnnotation(&object.ObjectMeta, "reconciled", object.Labels["round"])
	return reconcile.Result{}, a.Update(ctx, &object)
}

// holder updates the pod that the cache of the manager has, so it needs the resource version of the API server.
type holder struct{ client.Client }

func (h holder) Reconcile(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
	var pod corev1.Pod
	if err := h.Get(ctx, request.NamespacedName, &pod); err != nil {
		return reconcile.Result{}, client.IgnoreNotFound(err)
	}
	change := controllerutil.RemoveFinalizer
	if pod.Labels["held"] == "true" {
		change = controllerutil.AddFinalizer
	}
	if !change(&pod, "example.org/held") {
		return reconcile.Result{}, nil
	}
	return reconcile.Result{}, h.Update(ctx, &pod)
}

// requestLog prints a line for each request, so that a test can count them.
type requestLog struct{ next http.RoundTripper }

func (l requestLog) RoundTrip(request *http.Request) (*http.Response, error) {
	fmt.Fprintln(os.Stderr, "request", request.Method, request.URL.RequestURI())
	return l.next.RoundTrip(request)
}

func show(event, resource string, object any) {
	if deleted, ok := object.(cache.DeletedFinalStateUnknown); ok {
		object = deleted.Obj
	}
	text, err := json.Marshal([]any{object})
	exitOn(err)
	fmt.Println(event, resource, string(text))
}

func exitOn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
