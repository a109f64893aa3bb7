//go:build go1.26

package podsapi

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

func TestEveryFormOfARuleIsUnderstood(t *testing.T) {
	for rule, want := range map[string]string{
		"uid=0,profile=no-env": "",
		"uid=0,fields=*":       "",
		"uid=0, fields=metadata.*, spec ,status.phase+status.podIPs.*.ip+status.containerStatuses.*": "",
		"uid=0,fields=metadata.namespace+spec+status":                                                "name:metadata.name",
		"uid=0,fields=metadata+status,namespaces=a+spec":                                             "pod IP:spec.hostNetwork",
		"uid=0,fields=spec.nodeSelector.`a=+spec+b`+metadata+status":                                 "pod IP:spec.hostNetwork",
		"uid=0,fields=metadata+spec+status.podIP+status.containerStatuses":                           "pod IP:status.podIPs.ip+status.phase",
	} {
		equal(t, fmt.Sprint(rule, hiddenBy(rule).byIndex), rule+"map["+want+"]")
	}
}

func TestHiddenFieldsNeverLeadToAWrongPod(t *testing.T) {
	c := newCache(Options{})
	reads := func() string {
		return show(c.ByName("shop", "web")) + " " + show(c.ByContainerID("c-a")) + " " + show(c.ByIP(address))
	}
	var log strings.Builder
	logger := slog.New(slog.NewTextHandler(&log, nil))
	for range 2 {
		c.sync([]*entry{{pod: pod("a")}}, hiddenBy("uid=0,fields=metadata.name+metadata.namespace+status.podIPs"), logger)
	}
	equal(t, reads(), "a none none")
	equal(t, c.CheckIndex(IndexName), nil)
	equal(t, errors.Unwrap(c.CheckIndex(IndexIP)), ErrHiddenFields)
	equal(t, strings.Count(log.String(), "metadata.labels+metadata.ownerReferences"), 1)
	equal(t, strings.Count(log.String(), "add spec.hostNetwork+status.phase"), 1)

	// Either pod can be the terminating one.
	set(c, pod("a"), pod("b"))
	equal(t, reads(), "none none none")
	// The deleted pods can have used the host's network.
	c.sync(nil, hiddenFields{}, logger)
	equal(t, reads(), "none none none")
	equal(t, c.CheckIndex(IndexIP), nil)
}
