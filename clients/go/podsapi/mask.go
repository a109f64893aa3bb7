package podsapi

import (
	"slices"
	"strings"
)

// The most paths that the server accepts in a field mask.
const maxPaths = 64

var identityFields = []string{"metadata.name", "metadata.namespace", "metadata.uid"}

// cacheFields returns the other paths that a cache and the functions of this package read.
func cacheFields() []string {
	paths := []string{
		"metadata.deletionTimestamp", "metadata.labels", "metadata.ownerReferences", "spec.hostNetwork",
		"status.phase", "status.podIPs.ip", "status.conditions.type", "status.conditions.status",
	}
	for _, kind := range []string{"container", "initContainer", "ephemeralContainer"} {
		paths = append(paths, "spec."+kind+"s.name", "spec."+kind+"s.image")
		for _, field := range []string{"name", "containerID", "restartCount", "lastState.terminated.containerID", "state.terminated.finishedAt"} {
			paths = append(paths, "status."+kind+"Statuses."+field)
		}
	}
	return paths
}

// mask returns the field mask with further paths. It is empty for whole pods.
func (o Options) mask(needed ...string) string {
	if own := strings.TrimSpace(strings.Join(o.Fields, ",")); own == "" || own == "*" {
		return ""
	}
	return strings.Join(slices.Concat(o.Fields, identityFields, needed), ",")
}

// cacheMask returns the field mask of a cache. If that would have too many paths, it selects whole lists of the status,
// which leaves room for 45 paths of the agent. It never selects whole containers of the spec, which can have passwords.
func (o Options) cacheMask() string {
	needed := cacheFields()
	if mask := o.mask(needed...); strings.Count(mask, ",") < maxPaths {
		return mask
	}
	for i, path := range needed {
		if rest, ok := strings.CutPrefix(path, "status."); ok {
			list, _, _ := strings.Cut(rest, ".")
			needed[i] = "status." + list
		}
	}
	return o.mask(slices.Compact(needed)...)
}
