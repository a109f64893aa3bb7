//go:build go1.26

package podsapi

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

const sentOutdated = 2

func (c fakeCall) sendObject(eventType, kind uint64, name, tenant string) {
	object := textField(1, name) + textField(3, textField(1, "tenant")+textField(2, tenant))
	c.SendMsg([]byte(integerField(1, eventType) + integerField(2, kind) + textField(3, object)))
}

func (c fakeCall) tell(name, tenant, pod string) {
	c.SendMsg([]byte(integerField(1, podsHaveNamespace) + integerField(2, kindNamespace) + encodeObject(name+"//"+tenant) + textField(5, pod)))
}

func (c fakeCall) sendStatus(kind, state uint64, reason, clusterUID string) {
	status := integerField(1, state) + textField(2, reason) + textField(3, clusterUID)
	c.SendMsg([]byte(integerField(1, kindStatus) + integerField(2, kind) + textField(4, status)))
}

func tenant(object *Object) string {
	if object == nil {
		return "none"
	}
	return object.Labels["tenant"]
}

func handleMetadata(ctx context.Context, c *Cache) <-chan string {
	changes := make(chan string, 16)
	go c.HandleMetadata(ctx, MetadataHandler{
		OnNamespace:  func(name string, namespace *Object) { changes <- name + " " + tenant(namespace) },
		OnNode:       func(node *Object) { changes <- "node " + tenant(node) },
		OnClusterUID: func(uid types.UID) { changes <- "cluster " + string(uid) },
	})
	return changes
}

func TestCacheFollowsNamespacesAndTheNodeOverALostConnection(t *testing.T) {
	s := serve(t)
	c := StartFilteredCache(t.Context(), Options{Socket: s.socket, Namespaces: true, Node: true}, Selector{Labels: "app"})
	changes := handleMetadata(t.Context(), c)
	s.accept(t, "0").sync(1, pod("a"))
	equal(t, waitUntilHealthy(t.Context(), c.currentHealth), nil)
	call := <-s.metadataCalls
	equal(t, call.metadata("x-pods-api-labels"), "app")

	// One kind does not wait for the other, but the first sync waits for both.
	call.sendObject(objectUpdated, kindNode, "node-1", "all")
	call.sendStatus(kindNode, sentCurrent, "", "")
	equal(t, <-changes, "node all")
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	equal(t, errors.Is(c.WaitForSync(ended), errNotSent), true)
	call.sendObject(objectUpdated, kindNamespace, "other", "b")
	call.sendObject(objectUpdated, kindNamespace, "shop", "a")
	call.tell("shop", "a", "a")
	call.sendStatus(kindNamespace, sentCurrent, "", "c1")
	call.SendMsg([]byte(integerField(1, objectsSynced)))
	equal(t, c.WaitForSync(t.Context()), nil)
	equal(t, c.MetadataStale(), nil)
	equal(t, fmt.Sprint(tenant(must(c.Namespace("shop"))), tenant(must(c.Node())), must(c.ClusterUID())), "aallc1")
	equal(t, <-changes+", "+<-changes+", "+<-changes, "cluster c1, other b, shop a")
	own, other := pod("a"), pod("b")
	equal(t, testing.AllocsPerRun(100, func() {
		c.Namespace("shop")
		c.Namespace("missing")
		c.NamespaceOf(own)
		c.NamespaceOf(other)
		c.Node()
		c.ClusterUID()
	}), 0)
	call.sendObject(objectUpdated, kindNamespace, "shop", "a2")
	equal(t, <-changes, "shop a2")

	// The next server has lost both namespaces, and the cache has a pod in one of them.
	call.end <- status.Error(codes.Unavailable, "stopped")
	call = <-s.metadataCalls
	equal(t, status.Code(c.MetadataStale()), codes.Unavailable)
	call.sendObject(objectUpdated, kindNode, "node-1", "all")
	call.sendStatus(kindNode, sentCurrent, "", "")
	call.sendStatus(kindNamespace, sentOutdated, "an outage", "c1")
	equal(t, <-changes, "other none")
	equal(t, tenant(must(c.Namespace("shop")))+", "+c.MetadataStale().Error(), "a2, an outage")
	call.sendStatus(kindNode, sentForbidden, "grant list", "")
	equal(t, <-changes, "node none")
}

func TestPodsWorkIfNamespacesAreNotKnown(t *testing.T) {
	for reason, answer := range map[string]func(fakeCall){
		"install pods-api 0.12.0": func(call fakeCall) { call.end <- status.Error(codes.Unimplemented, "unknown service") },
		"add metadata":            func(call fakeCall) { call.end <- status.Error(codes.PermissionDenied, "add metadata") },
		"grant list": func(call fakeCall) {
			call.sendStatus(kindNamespace, sentForbidden, "grant list", "")
			call.SendMsg([]byte(integerField(1, objectsSynced)))
		},
	} {
		s := serve(t)
		c := StartCache(t.Context(), Options{Socket: s.socket, Namespaces: true})
		s.accept(t, "0").sync(1, pod("a"))
		call := <-s.metadataCalls
		var request []byte
		call.RecvMsg(&request)
		equal(t, string(request), integerField(1, kindNamespace)+integerField(2, 1))
		answer(call)
		equal(t, errors.Join(c.WaitForSync(t.Context()), c.Stale()), nil)
		_, ofNamespace := c.Namespace("shop")
		_, ofCluster := c.ClusterUID()
		for _, err := range []error{ofNamespace, ofCluster} {
			equal(t, errors.Is(err, ErrNotKnown) && strings.Contains(err.Error(), reason), true)
		}
		equal(t, strings.Contains(c.MetadataStale().Error(), reason), true)
		_, err := c.Node()
		equal(t, err.Error(), "not known: set Options.Node")
	}
}

func TestNamespaceStaysAsLongAsOneOfItsPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, writer := NewFakeCache(pod("a"))
		writer.PutNamespace(Object{Name: "shop", Labels: map[string]string{"tenant": "a"}})
		changes := handleMetadata(t.Context(), c)
		equal(t, <-changes, "shop a")
		writer.Put(pod("a", runs("2")))
		writer.Delete("a")
		writer.DeleteNamespace("shop")
		time.Sleep(2 * time.Minute)
		writer.Put(podWithUID("b"))
		equal(t, tenant(must(c.Namespace("shop"))), "a")
		time.Sleep(time.Second)
		writer.Put(podWithUID("c"))
		equal(t, <-changes, "shop none")
		equal(t, len(c.store.objects.pods)+len(c.store.objects.removed), 1)
		equal(t, len(c.store.objects.ofPods)+len(c.store.objects.shared), 0)
	})
}

func TestSlowMetadataHandlerHoldsNothingOfNamespacesThatCameAndWent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, writer := NewFakeCache()
		writer.PutNamespace(Object{Name: "first"})
		calls := make(chan string)
		go c.HandleMetadata(t.Context(), MetadataHandler{OnNamespace: func(name string, _ *Object) { calls <- name }})
		synctest.Wait()
		for i := range 100 {
			writer.PutNamespace(Object{Name: fmt.Sprint(i)})
			writer.DeleteNamespace(fmt.Sprint(i))
		}
		writer.PutNamespace(Object{Name: "last"})
		for view := range c.store.objects.views {
			equal(t, len(view.changed), 1)
		}
		equal(t, <-calls+" "+<-calls, "first last")
	})
}

func TestCostOfANewPodAndOfAChangedNamespaceDoesNotGrow(t *testing.T) {
	// The fastest of many rounds does not depend on the load of the machine.
	cost := func(others int) time.Duration {
		s := scenario{t: t, cache: newCache(Options{Namespaces: true})}
		s.play("sync", nil)
		s.play("status", []string{"namespace", "CURRENT"})
		view := &metadataView{}
		s.cache.store.objects.views[view] = struct{}{}
		fastest := time.Hour
		for i := range others + 200 {
			uid, start := fmt.Sprint(i), time.Now()
			s.play("put", []string{uid + "@" + uid})
			s.play("namespace", []string{uid + "/1/first"})
			s.play("tell", []string{uid + "/1/first", uid})
			s.play("namespace", []string{uid + "/1/second"})
			s.play("put", []string{"waiting-" + uid + "@" + uid})
			if i >= others {
				fastest = min(fastest, time.Since(start))
			}
		}
		return fastest
	}
	if few, many := cost(0), cost(10_000); many > 10*few {
		t.Errorf("it takes %v with few other pods, and %v with many", few, many)
	}
}

func TestMetadataHandlerReturnsOnlyAtADenialAndAtTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, writer := NewFakeCache(pod("a"))
		writer.PutNamespace(Object{Name: "shop", Labels: map[string]string{"tenant": "a"}})
		calls := make(chan string, 8)
		go func() {
			onNamespace := func(_ string, namespace *Object) { calls <- tenant(namespace) }
			calls <- status.Code(c.HandleMetadata(t.Context(), MetadataHandler{OnNamespace: onNamespace})).String()
		}()
		for _, reason := range []error{errNoMetadata, errors.New("an outage"), status.Error(codes.PermissionDenied, "")} {
			writer.SetMetadataStale(reason)
			synctest.Wait()
		}
		equal(t, [...]string{<-calls, <-calls, <-calls}, [...]string{"a", "none", "PermissionDenied"})
	})
	for _, options := range []Options{{}, {Node: true}} {
		ctx, end := context.WithCancel(t.Context())
		options.Socket = serve(t).socket
		c := StartCache(ctx, options)
		end()
		equal(t, c.HandleMetadata(t.Context(), MetadataHandler{}).Error(), "the cache has ended: context canceled")
	}
}

func TestFakeCacheNeverWaitsAndKnowsTheNamespacesOfItsPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, writer := NewFakeCache()
		changes, start := handle(t.Context(), c), time.Now()
		writer.Put(pod("old"))
		equal(t, <-changes, "add c-old")
		equal(t, time.Since(start), 0)
		for _, tenant := range []string{"first", "second"} {
			writer.PutNamespace(Object{Name: "shop", UID: types.UID(tenant), Labels: map[string]string{"tenant": tenant}})
			writer.Delete("old")
		}
		writer.Put(pod("new"))
		equal(t, tenant(must(c.NamespaceOf(pod("old"))))+" "+tenant(must(c.NamespaceOf(pod("new")))), "first second")
	})
}

func TestDeniedAgentWorksOnceItIsAdmitted(t *testing.T) {
	s := serve(t)
	// Only the stream of pods tries again by itself within the test.
	c, w := newCache(Options{Namespaces: true}), newWatch(Options{Socket: s.socket}, Selector{})
	w.retries.afterRefusal = time.Millisecond
	go c.follow(t.Context(), w)
	go c.followObjects(t.Context(), w.sockets, Options{Namespaces: true}, Selector{}, w.logger)
	for _, calls := range []chan fakeCall{s.calls, s.metadataCalls} {
		(<-calls).end <- status.Error(codes.PermissionDenied, "no rule")
	}
	equal(t, status.Code(c.Handle(t.Context(), Handler{})), codes.PermissionDenied)
	equal(t, status.Code(c.HandleMetadata(t.Context(), MetadataHandler{})), codes.PermissionDenied)

	s.accept(t, "0").sync(1, pod("a"))
	call := <-s.metadataCalls
	call.sendObject(objectUpdated, kindNamespace, "shop", "a")
	call.tell("shop", "a", "a")
	call.sendStatus(kindNamespace, sentCurrent, "", "c1")
	equal(t, <-handleMetadata(t.Context(), c), "cluster c1")
	for health := c.currentHealth(); health.problem != nil; health = c.currentHealth() {
		<-health.replaced
	}
	added := make(chan string, 1)
	go c.Handle(t.Context(), Handler{OnAdd: func(p *corev1.Pod) { added <- tenant(must(c.NamespaceOf(p))) }})
	equal(t, <-added, "a")
}

func TestHandlerGetsTheDeletionsOfADenial(t *testing.T) {
	s := serve(t)
	c, w := newCache(Options{}), newWatch(Options{Socket: s.socket}, Selector{})
	w.retries.afterRefusal = time.Millisecond
	go c.follow(t.Context(), w)
	changes := make(chan string, 4)
	go c.Handle(t.Context(), Handler{
		OnAdd:    func(p *corev1.Pod) { changes <- "add " + string(p.UID) },
		OnDelete: func(p *corev1.Pod) { changes <- "delete " + string(p.UID) },
	})
	first := s.accept(t, "0")
	first.sync(1, pod("a"))
	equal(t, <-changes, "add a")

	first.end <- status.Error(codes.PermissionDenied, "the entry is turned off")
	next := <-s.calls
	equal(t, IsRefusal(c.Stale()), true)
	next.end <- status.Error(codes.OutOfRange, "expired")
	s.accept(t, "0").sync(2)
	equal(t, <-changes, "delete a")
}

func TestErrorOfAClosedSocketShowsTheValueOfTheChart(t *testing.T) {
	c, dialed := &connection{}, error(os.ErrPermission)
	c.dialed.Store(&dialed)
	err := c.explain(status.Error(codes.Unavailable, ""))
	equal(t, IsRefusal(err) && strings.Contains(err.Error(), "--set access.accounts.NAME.serviceAccount=NAMESPACE/ACCOUNT"), true)
}
