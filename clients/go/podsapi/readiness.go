package podsapi

import "context"

// checkOK is the state OK of a check in the answer of Status.
const checkOK = 1

// ReadinessCanBeOutdated reports whether the kubelet's probe results for some pod do not reach pods-api. If the kubelet
// has no Pods API, that happens in an outage of the API server, if the kubelet is dead or cut off, and for a static pod
// without a mirror pod. pods-api then runs HTTP, TCP and gRPC probes itself, but other containers keep their last
// readiness. A [Cache] is not stale for that reason.
func (c *Client) ReadinessCanBeOutdated(ctx context.Context) (bool, error) {
	var checks [][]byte
	var hasReports bool
	if err := c.call(ctx, "Status", "", fields{2: &checks, 3: &hasReports}); err != nil {
		return false, err
	}
	for _, check := range checks {
		var name string
		var state int
		if err := (fields{1: &name, 2: &state}).decode(check); err != nil {
			return false, err
		}
		if state != checkOK && (name == "readiness" || name == "source/upstream") {
			return true, nil
		}
		hasReports = hasReports || (state == checkOK && name == "source/apiserver")
	}
	return !hasReports, nil
}
