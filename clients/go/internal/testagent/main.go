// The agent of the test on a real node. Its arguments are a field mask, a namespace and a label selector. It answers each
// line of its input with JSON.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"log"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"time"

	"pods-api/clients/go/podsapi"
)

func main() {
	ctx, options := context.Background(), podsapi.Options{Fields: os.Args[1:2]}
	pods := podsapi.StartFilteredCache(ctx, options, podsapi.Selector{Namespace: os.Args[2], Labels: os.Args[3]})
	client, err := podsapi.NewClient(options)
	if err != nil {
		log.Fatal(err)
	}
	answer := func(question, key string) (any, error) {
		var found podsapi.Match
		var err error
		switch question {
		case "list":
			return pods.List(), pods.Stale()
		case "rule":
			identity, err := client.WhoAmI(ctx)
			return identity.Rule, err
		case "ip":
			found, _ = pods.ByIP(netip.MustParseAddr(key))
			err = pods.CheckIndex(podsapi.IndexIP)
		case "owner":
			found.Pod, err = pods.OwnerOfIP(netip.MustParseAddr(key))
		case "container":
			found, _ = pods.ByContainerID(key)
			err = pods.CheckIndex(podsapi.IndexContainerID)
		case "await":
			found, err = client.Lookup(ctx, podsapi.Name("default", key), time.Minute)
		case "cgroup":
			id, _ := strconv.ParseUint(key, 10, 64)
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			_, isOfPod, err := podsapi.StartContainerCache(ctx, options).Resolve(ctx, id)
			return isOfPod, err
		case "pid":
			pid, _ := strconv.Atoi(key)
			found, err = client.Lookup(ctx, podsapi.PID(int32(pid)), 0)
		}
		if found.Pod == nil {
			return nil, err
		}
		return []any{found.Pod.Name, found.ContainerName, found.Deleted}, nil
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		question, key, _ := strings.Cut(lines.Text(), " ")
		value, err := answer(question, key)
		if err != nil {
			value = err.Error()
		}
		if err := json.NewEncoder(os.Stdout).Encode(value); err != nil {
			log.Fatal(err)
		}
	}
}
