package attributes

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"pods-api/clients/go/podsapi"
)

func TestRecordSaysIfTheLabelsOfItsNamespaceAreNotKnown(t *testing.T) {
	pods, writer := podsapi.NewFakeCache(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "1"}})
	writer.PutNode(podsapi.Object{Name: "node-1"})
	writer.SetClusterUID("2")
	has := func(key string) bool {
		attrs := Append(nil, pods, imagesOf(pods), "/var/log/pods/shop_web_1/main/0.log")
		return slices.ContainsFunc(attrs, func(attr slog.Attr) bool { return attr.Key == key })
	}
	if !has("k8s.pod.name") || !has("shipper.error") {
		t.Error("the record does not say that its namespace is not known")
	}
	writer.PutNamespace(podsapi.Object{Name: "shop", Labels: map[string]string{"tenant": "a"}})
	if !has("k8s.namespace.label.tenant") || has("shipper.error") {
		t.Error("the record lacks the labels of its namespace")
	}
}

func TestOldPodKeepsItsTenantWhenItsNamespaceIsMadeAgain(t *testing.T) {
	pods, writer := podsapi.NewFakeCache()
	for _, tenant := range []string{"first", "second"} {
		writer.DeleteNamespace("shop")
		writer.PutNamespace(podsapi.Object{Name: "shop", UID: types.UID("of-" + tenant), Labels: map[string]string{"tenant": tenant}})
		writer.Put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: types.UID(tenant)}})
		writer.Delete(types.UID(tenant))
	}
	for _, tenant := range []string{"first", "second"} {
		attrs := Append(nil, pods, imagesOf(pods), "/var/log/pods/shop_web_"+tenant+"/main/0.log")
		if !slices.ContainsFunc(attrs, slog.String("k8s.namespace.label.tenant", tenant).Equal) {
			t.Errorf("the pod of %s has %v", tenant, attrs)
		}
	}
}

func TestPodCannotSetTheAttributesThatSayWhereItsLinesComeFrom(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "1", Annotations: map[string]string{}}}
	for _, name := range []string{"k8s.namespace.label.tenant", "k8s.pod.name", "container.id", "shipper.error", "service.name"} {
		pod.Annotations["resource.opentelemetry.io/"+name] = "mine"
	}
	pods, _ := podsapi.NewFakeCache(pod)
	var set []string
	for _, attr := range Append(nil, pods, imagesOf(pods), "/var/log/pods/shop_web_1/main/0.log") {
		if attr.Value.String() == "mine" {
			set = append(set, attr.Key)
		}
	}
	if !slices.Equal(set, []string{"service.name"}) {
		t.Errorf("the pod has set %q", set)
	}
}

func TestImageIsSplit(t *testing.T) {
	for image, want := range map[string]string{
		"web":                        "web||",
		"registry.example:5000/web":  "registry.example:5000/web||",
		"registry.example:5000/a:1":  "registry.example:5000/a|1|1",
		"web@sha256:0a":              "web||sha256:0a",
		"example/web:1.2@sha256:0a1": "example/web|1.2|1.2@sha256:0a1",
	} {
		repository, tag, version := splitImage(image)
		if got := fmt.Sprintf("%s|%s|%s", repository, tag, version); got != want {
			t.Errorf("%s: got %s, want %s", image, got, want)
		}
	}
}
