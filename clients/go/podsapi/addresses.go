package podsapi

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// The errors of [Cache.OwnerOfIP].
var (
	// ErrStale means that the cache does not follow the server. The error that wraps it has the reason.
	ErrStale = errors.New("the cache of pods is stale")
	// ErrAddressReleased means that the last pod with the address has finished, lost its sandbox, or left.
	ErrAddressReleased = errors.New("the last pod with this IP has released it")
	// ErrAddressShared means that several pods show the address, or that pods on the host's network share it with the node.
	ErrAddressShared = errors.New("this IP does not identify one pod, because other pods or the node have it, too")
)

// OwnerOfIP returns the pod that has an address now. Use it to decide who a caller is. It allocates nothing if it succeeds.
// Do not change the pod.
//
// The error wraps [ErrStale], [ErrAddressReleased], [ErrAddressShared], [ErrHiddenFields], or [ErrNotFound] if no pod of the
// cache has the address. If a terminating pod and another one both show it, the other one is the owner.
//
// A cache is a moment behind the server, and needs up to 30 seconds to notice a server that hangs. A credential broker that
// must not lag calls [Client.Lookup].
func (c *Cache) OwnerOfIP(ip netip.Addr) (*corev1.Pod, error) {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	if c.health.problem != nil {
		return nil, fmt.Errorf("%w: %w", ErrStale, c.health.problem)
	}
	return c.store.ownerOfIP(canonical(ip))
}

// HeldIPs returns the pod IPs that a pod has in this state. The status of a pod that has finished or lost its sandbox still
// shows the IPs that it has released. A pod on the host's network has none of its own.
func HeldIPs(pod *corev1.Pod) []netip.Addr {
	if !holdsAddresses(pod) {
		return nil
	}
	return slices.Collect(shownAddresses(pod))
}

func holdsAddresses(pod *corev1.Pod) bool {
	return !pod.Spec.HostNetwork && !isFinished(pod) && !lacksSandbox(pod)
}

func isFinished(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

func lacksSandbox(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReadyToStartContainers && c.Status == corev1.ConditionFalse
	})
}

func shownAddresses(pod *corev1.Pod) iter.Seq[netip.Addr] {
	return func(yield func(netip.Addr) bool) {
		for _, text := range pod.Status.PodIPs {
			if ip, err := netip.ParseAddr(text.IP); err == nil && !yield(canonical(ip)) {
				return
			}
		}
	}
}

func canonical(ip netip.Addr) netip.Addr { return ip.Unmap().WithZone("") }

// setAddressesIndexed only counts the pods on the host's network, because an address does not identify them.
func (s *store) setAddressesIndexed(e *entry, present bool) {
	for ip := range shownAddresses(e.pod) {
		switch {
		case !e.pod.Spec.HostNetwork:
			s.addresses.set(ip, e, present)
		case present:
			s.hostAddresses[ip]++
		case s.hostAddresses[ip] > 1:
			s.hostAddresses[ip]--
		default:
			delete(s.hostAddresses, ip)
		}
	}
}

func (s *store) byIP(ip netip.Addr) (Match, bool) {
	if s.hidden.disable(IndexIP) {
		return Match{}, false
	}
	owner, former, isShared := s.holders(ip)
	if isShared {
		return Match{}, false
	}
	m, ok := cmp.Or(owner, former).match()
	m.AddressReleased = ok && owner == nil
	return m, ok
}

func (s *store) ownerOfIP(ip netip.Addr) (*corev1.Pod, error) {
	if s.hidden.ofOwner != "" {
		return nil, fmt.Errorf("the cache cannot tell which pod has an IP: %w; add %s to the fields of the rule", ErrHiddenFields, s.hidden.ofOwner)
	}
	switch owner, former, isShared := s.holders(ip); {
	case isShared || s.hostAddresses[ip] > 0:
		return nil, ErrAddressShared
	case owner != nil:
		return owner.pod, nil
	case former != nil:
		return nil, ErrAddressReleased
	default:
		return nil, ErrNotFound
	}
}

// holders returns the pod that has an address, and the last one that has released it recently. Each can be nil.
func (s *store) holders(ip netip.Addr) (owner, former *entry, isShared bool) {
	var latest time.Time
	for e := range s.addresses.all(ip) {
		switch at, released := e.released(); {
		case released:
			if time.Since(at) <= retention && !at.Before(latest) {
				former, latest = e, at
			}
		case owner == nil || e.rank() > owner.rank():
			owner, isShared = e, false
		case e.rank() == owner.rank():
			isShared = true
		}
	}
	return owner, former, isShared
}
