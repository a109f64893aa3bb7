package podsapi

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// ErrHiddenFields means that the agent's access rule hides fields that an index needs. See [Cache.CheckIndex].
var ErrHiddenFields = errors.New("the access rule hides fields")

// An Index is an index of a [Cache] that needs more fields than the UID.
//
// An index works only if the agent's access rule shows these fields:
//
//   - The name needs metadata.name and metadata.namespace. If the rule shows metadata.deletionTimestamp, the index uses
//     it to choose between two pods of one name.
//   - The container ID needs status.containerStatuses.containerID. If the rule shows the rest of the container
//     statuses, the index uses it for names, and for init, ephemeral and former containers.
//   - The pod IP needs status.podIPs, spec.hostNetwork and status.phase. If the rule shows them, the index also uses
//     metadata.deletionTimestamp, and the container statuses and conditions to recognize a pod that has finished or
//     lost its sandbox.
//   - [Cache.OwnerOfIP] needs the same as the pod IP, and status.conditions. Its own error names the fields.
//
// The cache also logs a warning if the rule hides another field that the library needs. Without
// metadata.ownerReferences, for example, [Workload] names the pod itself.
type Index string

// The indexes of [Cache.ByName], [Cache.ByContainerID] and [Cache.ByIP].
const (
	IndexName        Index = "name"
	IndexContainerID Index = "container ID"
	IndexIP          Index = "pod IP"
)

var neededFields = map[Index][]string{
	IndexName:        {"metadata.namespace", "metadata.name"},
	IndexContainerID: {"status.containerStatuses.containerID"},
	IndexIP:          {"status.podIPs.ip", "spec.hostNetwork", "status.phase"},
}

// Without the conditions, a pod that has lost its sandbox would count as the owner of its former address.
var ownerFields = append([]string{"status.conditions.type", "status.conditions.status"}, neededFields[IndexIP]...)

// Keys of maps are in backquotes, and can contain any separator. No index needs them.
var quotedKey = regexp.MustCompile("`[^`]*`")

// hiddenFields has the fields that a cache needs and may not see.
type hiddenFields struct {
	// All of them, joined as in a rule.
	paths string
	// Those of each index. An index that works has no entry.
	byIndex map[Index]string
	// Those of [Cache.OwnerOfIP].
	ofOwner string
	// Whether a terminating pod looks like any other.
	deletionTimestamp bool
	// Whether each run of a container looks like the first.
	restartCounts bool
}

// readRule asks for the caller's access rule, because a hidden field of a pod looks like an empty one.
func readRule(ctx context.Context, connection *connection) (rule string, err error) {
	var response []byte
	switch err = connection.Invoke(ctx, "/podsapi.v1.Node/WhoAmI", []byte{}, &response); status.Code(err) {
	case codes.OK:
		// A rule has admitted the watch, so an answer without one is from the next server.
		if err = (fields{10: &rule}).decode(response); err == nil && rule == "" {
			err = status.Error(codes.Unavailable, "the server does not know the caller's access rule yet")
		}
	case codes.Unimplemented:
		// A server without this call has no access rules.
		err = nil
	}
	return rule, err
}

// hiddenBy reads a rule such as "gid=990,fields=metadata+status.podIPs,namespaces=shop".
func hiddenBy(rule string) hiddenFields {
	_, rest, restricted := strings.Cut(quotedKey.ReplaceAllString(rule, ""), "fields=")
	if !restricted {
		return hiddenFields{}
	}
	var prefixes []string
	for _, path := range strings.FieldsFunc(rest, func(c rune) bool { return c == ',' || c == '+' }) {
		if strings.Contains(path, "=") {
			break
		}
		prefixes = append(prefixes, strings.ReplaceAll(strings.TrimSpace(path)+".", "*.", ""))
	}
	visible := func(field string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(field+".", prefix) })
	}
	hidden := hiddenFields{byIndex: map[Index]string{}, deletionTimestamp: !visible("metadata.deletionTimestamp")}
	hidden.paths = strings.Join(slices.DeleteFunc(slices.Concat(identityFields, cacheFields()), visible), "+")
	hidden.ofOwner = strings.Join(slices.DeleteFunc(slices.Clone(ownerFields), visible), "+")
	hidden.restartCounts = strings.Contains(hidden.paths, ".restartCount")
	for index, needed := range neededFields {
		if paths := slices.DeleteFunc(slices.Clone(needed), visible); len(paths) > 0 {
			hidden.byIndex[index] = strings.Join(paths, "+")
		}
	}
	return hidden
}

// allowsLookup reads a rule such as "gid=990,methods=list+watch". Without a rule, the server explains the refusal itself.
func allowsLookup(rule string) bool {
	_, rest, restricted := strings.Cut(quotedKey.ReplaceAllString(rule, ""), "methods=")
	methods, _, _ := strings.Cut(rest, ",")
	return !restricted || strings.Contains(methods, "lookup")
}

func (h hiddenFields) disable(index Index) bool { return h.byIndex[index] != "" }

func (h hiddenFields) check(index Index) error {
	if !h.disable(index) {
		return nil
	}
	return fmt.Errorf("the cache finds no pod by %s: %w; add %s to the fields of the rule", index, ErrHiddenFields, h.byIndex[index])
}
