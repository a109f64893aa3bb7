//go:build go1.26

package podsapi

import (
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"os"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
)

var (
	sentKinds  = map[string]uint64{"namespace": kindNamespace, "node": kindNode}
	sentStates = map[string]uint64{"CURRENT": 1, "OUTDATED": 2, "NEVER_LISTED": 3, "FORBIDDEN": 4}
)

// A scenario plays the server for one cache.
type scenario struct {
	t       *testing.T
	cache   *Cache
	reader  objectReader
	changes uint64
	handled chan string
	// Closed when the handler may go on.
	busy chan struct{}
	// The resource versions that have been read, with their numbers.
	versions map[string]int
}

func TestTableOfScenarios(t *testing.T) {
	for _, text := range strings.Split(string(must(os.ReadFile("testdata/scenarios.txt"))), "\nscenario ")[1:] {
		lines := strings.Split(strings.TrimSpace(text), "\n")
		t.Run(lines[0], func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := scenario{t: t, cache: newCache(Options{Namespaces: true, Node: true}), handled: make(chan string, 64)}
				s.versions = map[string]int{}
				for number, line := range lines[1:] {
					step, want, isRead := strings.Cut(line, "=")
					words, want := strings.Fields(step), strings.TrimSpace(want)
					if !isRead {
						s.play(words[0], words[1:])
						synctest.Wait()
					} else if got := s.read(words[0], words[1:]); !fits(got, want) {
						t.Fatalf("step %d, %s: got %q", number+1, line, got)
					}
				}
			})
		})
	}
}

func fits(got, want string) bool {
	if reason, isNotKnown := strings.CutPrefix(want, "?"); isNotKnown {
		return strings.HasPrefix(got, "?") && strings.Contains(got, reason)
	}
	return got == want
}

func podOfScenario(word string) *corev1.Pod {
	traits := strings.Split(word, "+")
	uid, namespace, _ := strings.Cut(traits[0], "@")
	p := pod(uid)
	p.Namespace = cmp.Or(namespace, "shop")
	for _, trait := range traits[1:] {
		switch trait {
		case "finished":
			finished(0)(p)
		case "terminating":
			terminating(p)
		case "host":
			onHost(p)
		case "no-container":
			p.Status.ContainerStatuses = nil
		case "no-sandbox":
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReadyToStartContainers, Status: corev1.ConditionFalse}}
		case "no-ip":
			p.Status.PodIPs = nil
		default:
			p.Status.PodIPs[0].IP = fmt.Sprint("10.0.0.", must(strconv.Atoi(trait)))
		}
	}
	if strings.HasPrefix(uid, "static") {
		p.Annotations = map[string]string{"kubernetes.io/config.source": "file"}
	}
	return p
}

func encodeObject(word string) string {
	if word == "none" {
		return ""
	}
	parts := strings.Split(word, "/")
	return textField(3, textField(1, parts[0])+textField(2, parts[1])+textField(3, textField(1, "tenant")+textField(2, parts[2])))
}

func encodePods(uids []string) (encoded string) {
	for _, uid := range uids {
		encoded += textField(5, uid)
	}
	return encoded
}

func (s *scenario) send(eventType, kind uint64, rest string) {
	event := must(decodeMetadataEvent([]byte(integerField(1, eventType) + integerField(2, kind) + rest)))
	s.cache.update(func(store *store) { s.reader.apply(store, event) })
}

func (s *scenario) handle(call string, p *corev1.Pod) {
	if p.UID == "busy" {
		<-s.busy
		return
	}
	s.handled <- call + " " + string(p.UID)
}

func (s *scenario) play(step string, words []string) {
	switch step {
	case "max-deleted":
		s.cache = newCache(Options{Namespaces: true, Node: true, MaxDeleted: must(strconv.Atoi(words[0]))})
	case "handle":
		go s.cache.HandleWithSync(s.t.Context(), Handler{
			OnAdd: func(p *corev1.Pod) { s.handle("add", p) },
			OnUpdate: func(old, p *corev1.Pod) {
				if old.ResourceVersion == p.ResourceVersion {
					s.t.Errorf("an update of %s has kept its version", p.UID)
				}
				s.handle("update", p)
			},
			OnDelete: func(p *corev1.Pod) { s.handle("delete", p) },
		}, func() { s.handled <- "synced" })
	case "pause":
		// The handler gets stuck in the addition of this pod.
		s.busy = make(chan struct{})
		s.cache.update(func(store *store) { store.report(change{pod: pod("busy")}) })
	case "resume":
		close(s.busy)
	case "stale":
		s.cache.setHealth(errors.New("lost"), false)
	case "sleep":
		time.Sleep(must(time.ParseDuration(words[0] + "s")))
	case "sync":
		var entries []*entry
		for _, word := range words {
			word, age, isDeleted := strings.Cut(word, "~")
			e := &entry{pod: podOfScenario(word), hash: maphash.String(hashSeed, word)}
			if isDeleted {
				e.deletion = &deletion{at: time.Now().Add(-must(time.ParseDuration(age + "s")))}
			}
			entries = append(entries, e)
		}
		s.cache.sync(entries, hiddenFields{}, nil)
	case "put":
		s.changes++
		s.cache.update(func(store *store) { store.put(&entry{pod: podOfScenario(words[0]), hash: s.changes}) })
	case "delete":
		s.cache.update(func(store *store) { store.remove(podOfScenario(words[0]).UID) })
	case "namespace", "node":
		s.send(objectUpdated, sentKinds[step], encodeObject(words[0]))
	case "remove":
		s.send(objectRemoved, sentKinds[words[0]], encodeObject(words[1]+"//"))
	case "tell":
		s.send(podsHaveNamespace, kindNamespace, encodeObject(words[0])+encodePods(words[1:]))
	case "forget":
		s.send(podsForgotten, kindNamespace, encodePods(words))
	case "status":
		sent := integerField(1, sentStates[words[1]]) + textField(2, words[1])
		if sentStates[words[1]] <= sentOutdated {
			sent += textField(3, "c1")
		}
		s.send(kindStatus, sentKinds[words[0]], textField(4, sent))
	case "synced-with":
		s.play("namespace", words)
		s.play("status", []string{"namespace", "CURRENT"})
	case "fail":
		code := map[string]codes.Code{"denied": codes.PermissionDenied, "lost": codes.Unavailable}[words[0]]
		s.reader = objectReader{}
		s.cache.update(func(store *store) { store.objects.fail(status.Error(code, words[0])) })
	default:
		s.t.Fatalf("unknown step %s", step)
	}
}

func (s *scenario) read(read string, words []string) string {
	found := func(m Match, ok bool) string { return show(Match{Pod: m.Pod, Deleted: m.Deleted}, ok) }
	known := func(text string, err error) string {
		if errors.Is(err, ErrNotKnown) {
			return "?" + err.Error()
		}
		return text
	}
	object := func(object *Object, err error) string { return known(tenant(object), err) }
	var texts []string
	switch read {
	case "uid":
		return found(s.cache.ByUID(podOfScenario(words[0]).UID))
	case "container":
		return found(s.cache.ByContainerID("c-" + words[0]))
	case "name":
		return found(s.cache.ByName("shop", "web"))
	case "ip":
		return found(s.cache.ByIP(address))
	case "owner":
		owner, err := s.cache.OwnerOfIP(address)
		for text, reason := range map[string]error{"stale": ErrStale, "released": ErrAddressReleased, "shared": ErrAddressShared, "nobody": ErrNotFound} {
			if errors.Is(err, reason) {
				return text
			}
		}
		return string(owner.UID)
	case "held":
		for _, ip := range HeldIPs(podOfScenario(words[0])) {
			texts = append(texts, ip.String())
		}
	case "version":
		m, _ := s.cache.ByUID(podOfScenario(words[0]).UID)
		version := m.Pod.ResourceVersion
		equal(s.t, strings.HasPrefix(version, "pods-api-"), true)
		s.versions[version] = cmp.Or(s.versions[version], len(s.versions)+1)
		return fmt.Sprint(s.versions[version])
	case "of":
		return object(s.cache.NamespaceOf(podOfScenario(words[0])))
	case "named":
		return object(s.cache.Namespace(words[0]))
	case "the-node":
		return object(s.cache.Node())
	case "cluster":
		uid, err := s.cache.ClusterUID()
		return known(string(uid), err)
	case "list":
		for _, p := range s.cache.List() {
			texts = append(texts, string(p.UID))
		}
	case "handled":
		for len(s.handled) > 0 {
			texts = append(texts, <-s.handled)
		}
	default:
		s.t.Fatalf("unknown read %s", read)
	}
	return strings.Join(texts, ", ")
}
