// Command prober is the oracle of pods-api's probes.
//
// It starts a server on loopback for each behaviour, runs the kubelet's own prober against it, and prints the verdicts
// as one line of JSON. The servers run until the standard input is closed, so that a test can probe them, too.
package main

import (
	"encoding/json"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/kubernetes/pkg/probe"
	grpcprobe "k8s.io/kubernetes/pkg/probe/grpc"
	httpprobe "k8s.io/kubernetes/pkg/probe/http"
	tcpprobe "k8s.io/kubernetes/pkg/probe/tcp"
)

const (
	loopback = "127.0.0.1"
	// Only a probe that cannot pass gets the short timeout, so a slow machine changes no verdict.
	shortTimeout = time.Second
	longTimeout  = time.Minute
	// How often the kubelet may lose its race with an early answer.
	raceAttempts = 200
)

// kind is what a probe sends.
type kind string

const (
	kindTCP     kind = "tcp"
	kindHTTP    kind = "http"
	kindHTTPS   kind = "https"
	kindH2C     kind = "h2c"
	kindGRPC    kind = "grpc"
	kindGRPCTLS kind = "grpc-tls"
)

// traits says how to probe a server, and what is known about pods-api's verdict.
type traits int

const (
	// The answer never ends. Both probers get the short timeout.
	silent traits = 1 << iota
	// The kubelet connects again and again until its timeout, so it gets the short one.
	redialed
	// The server does not wait for the request. The kubelet passes, unless it reads before it has written.
	early
	// pods-api has no verdict until the probe has passed once.
	frozenAtFirst
	// pods-api has no verdict.
	frozen
)

// server starts a server, and returns its port.
type server func() int

type behaviour struct {
	kind   kind
	name   string
	start  server
	traits traits
}

func (b behaviour) has(wanted traits) bool {
	return b.traits&wanted != 0
}

// result is a case of the test, which explains the fields.
type result struct {
	Name        string `json:"name"`
	Kind        kind   `json:"kind"`
	Port        int    `json:"port"`
	HealthyPort int    `json:"healthyPort,omitempty"`
	IsSilent    bool   `json:"isSilent"`
	Kubelet     *bool  `json:"kubelet"`
	IsFrozen    bool   `json:"isFrozen"`
}

func main() {
	healthy := map[kind]int{
		kindTCP:     answer(ok)(),
		kindHTTP:    answer(ok)(),
		kindHTTPS:   inTLS(nil, reply(ok))(),
		kindH2C:     goServer(false, 200)(),
		kindGRPC:    healthServer(false, serving)(),
		kindGRPCTLS: healthServer(true, serving)(),
	}
	behaviours := slices.Concat(tcpBehaviours(), httpBehaviours(), tlsBehaviours(), http2Behaviours(), grpcBehaviours())
	results := make([]result, 2*len(behaviours))
	var running sync.WaitGroup
	for index, b := range behaviours {
		running.Go(func() {
			results[2*index] = observe(b, 0)
			results[2*index+1] = observe(b, healthy[b.kind])
		})
	}
	running.Wait()
	check(json.NewEncoder(os.Stdout).Encode(results))
	must(io.Copy(io.Discard, os.Stdin))
}

// observe probes a new server with this behaviour. Unless healthyPort is 0, the prober passes there first.
func observe(b behaviour, healthyPort int) result {
	const followsOtherHosts = false
	prober := httpprobe.New(followsOtherHosts)
	if healthyPort != 0 && !hasPassed(verdict(prober, b.kind, healthyPort, longTimeout)) {
		log.Fatalf("the healthy server of the kind %s fails", b.kind)
	}

	timeout := longTimeout
	if b.has(silent | redialed) {
		timeout = shortTimeout
	}
	port := b.start()
	kubelet := verdict(prober, b.kind, port, timeout)
	for attempt := 1; b.has(early) && !hasPassed(kubelet) && attempt < raceAttempts; attempt++ {
		kubelet = verdict(prober, b.kind, port, timeout)
	}
	return result{
		Name:        b.name,
		Kind:        b.kind,
		Port:        port,
		HealthyPort: healthyPort,
		IsSilent:    b.has(silent),
		Kubelet:     kubelet,
		IsFrozen:    b.has(frozen) || (b.has(frozenAtFirst) && healthyPort == 0),
	}
}

// verdict returns whether a probe passes, or nil if the kubelet discards the run. The kubelet's package that chooses
// a prober and reads its result exports neither step.
func verdict(prober httpprobe.Prober, kind kind, port int, timeout time.Duration) *bool {
	var outcome probe.Result
	var err error
	switch kind {
	case kindTCP:
		outcome, _, err = tcpprobe.New().Probe(loopback, port, timeout)
	case kindGRPC, kindGRPCTLS:
		options := grpcprobe.ProbeOptions{UseTLS: kind == kindGRPCTLS}
		outcome, _, err = grpcprobe.New().Probe(loopback, service, port, timeout, options)
	case kindHTTP:
		outcome, _, err = prober.Probe(request(v1.URISchemeHTTP, port), timeout)
	case kindHTTPS:
		outcome, _, err = prober.Probe(request(v1.URISchemeHTTPS, port), timeout)
	case kindH2C:
		outcome, _, err = prober.ProbeH2C(request(v1.URISchemeHTTP, port), timeout)
	}
	if err != nil {
		return nil
	}
	return new(outcome == probe.Success || outcome == probe.Warning)
}

func request(scheme v1.URIScheme, port int) *http.Request {
	action := &v1.HTTPGetAction{Scheme: scheme, Port: intstr.FromInt(port), Path: "/ready"}
	return must(httpprobe.NewRequestForHTTPGetAction(action, nil, loopback, "probe"))
}

func hasPassed(verdict *bool) bool {
	return verdict != nil && *verdict
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
