package podsapi_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pods-api/clients/go/podsapi"
)

// An agent starts one cache, and then finds the pod of each caller in memory.
func ExampleStartCache() {
	// The cache follows the node until this context ends.
	pods := podsapi.StartCache(context.Background(), podsapi.Options{Fields: []string{"metadata.labels"}})

	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := pods.WaitForSync(ctx); err != nil {
		log.Fatal(err)
	}

	pod, err := pods.OwnerOfIP(netip.MustParseAddr("10.244.1.7"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(pod.Namespace, pod.Name, pod.Labels["app"])
}

// A handler gets each existing pod as an addition, and then the changes.
func ExampleCache_Handle() {
	ctx := context.Background()
	pods := podsapi.StartCache(ctx, podsapi.Options{})
	err := pods.Handle(ctx, podsapi.Handler{
		OnAdd:    func(pod *corev1.Pod) { fmt.Println("added", pod.Name) },
		OnUpdate: func(_, pod *corev1.Pod) { fmt.Println("modified", pod.Name) },
		OnDelete: func(pod *corev1.Pod) { fmt.Println("deleted", pod.Name) },
	})
	log.Fatal(err)
}

// A node-local load balancer computes its backends after each change, in a handler. This also works in an outage of the
// API server, which does not make the cache stale: see [podsapi.Client.ReadinessCanBeOutdated].
func ExampleCache_List() {
	newPod := func(ip string, ready corev1.ConditionStatus, deletion *metav1.Time) *corev1.Pod {
		return &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: ip, DeletionTimestamp: deletion},
			Status:     corev1.PodStatus{PodIP: ip, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}}},
		}
	}
	// On a node, this is StartFilteredCache with the label selector of the backends.
	pods, _ := podsapi.NewFakeCache(
		newPod("10.0.0.1", corev1.ConditionTrue, nil),
		newPod("10.0.0.2", corev1.ConditionFalse, nil),
		newPod("10.0.0.3", corev1.ConditionTrue, &metav1.Time{}),
	)

	var backends []string
	for _, pod := range pods.List() {
		ready := slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
		})
		if ready && pod.DeletionTimestamp == nil && pod.Status.PodIP != "" {
			backends = append(backends, pod.Status.PodIP)
		}
	}
	fmt.Println(backends)
	// Output: [10.0.0.1]
}

// A log shipper finds the container and the tenant of a log.
func ExampleCache_ByLogPath() {
	// On a node, this is StartCache with the option Namespaces.
	pods, writer := podsapi.NewFakeCache(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "1"}})
	writer.PutNamespace(podsapi.Object{Name: "shop", Labels: map[string]string{"tenant": "a"}})

	found, ok := pods.ByLogPath("/var/log/pods/shop_web_1/main/0.log")
	if !ok {
		fmt.Println("the pod is not known")
		return
	}
	namespace, err := pods.NamespaceOf(found.Pod)
	if err != nil {
		// Do not route such a line as one without a tenant.
		fmt.Println(err)
		return
	}
	fmt.Println(found.Pod.Name, found.ContainerName, namespace.Labels["tenant"])
	// Output: web main a
}

// A unit test needs no server. The cache still finds a deleted pod for two minutes, and says that it was deleted.
func ExampleNewFakeCache() {
	web := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "1"}}
	pods, writer := podsapi.NewFakeCache(web)

	found, ok := pods.ByName("shop", "web")
	fmt.Println(ok, found.Deleted)

	writer.Delete(web.UID)
	found, ok = pods.ByName("shop", "web")
	fmt.Println(ok, found.Deleted)
	// Output:
	// true false
	// true true
}

// Only the server knows the pod of a process. An agent in a pod needs hostPID to name a process of the node.
func ExampleClient_Lookup() {
	client, err := podsapi.NewClient(podsapi.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	found, err := client.Lookup(ctx, podsapi.PID(6120), 0)
	switch {
	case errors.Is(err, podsapi.ErrNotFound):
		fmt.Println("the process is in no pod")
	case err != nil:
		log.Fatal(err)
	default:
		fmt.Println(found.Pod.Namespace, found.Pod.Name, found.ContainerName)
	}
}

// A watch has every state of the selected pods, for example for an audit log.
func ExampleWatch() {
	options := podsapi.Options{Fields: []string{"status.phase"}}
	for event, err := range podsapi.Watch(context.Background(), options, podsapi.Selector{Namespace: "shop"}) {
		if podsapi.IsRefusal(err) {
			log.Fatal(err)
		}
		if err != nil {
			log.Print("the watch will connect again: ", err)
			continue
		}
		switch event.Type {
		case podsapi.SyncPod, podsapi.Updated:
			fmt.Println(event.Pod.Name, "is", event.Pod.Status.Phase)
		case podsapi.Deleted:
			fmt.Println(event.Pod.Name, "has left the node")
		}
	}
}
