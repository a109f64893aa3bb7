// The agent of the test on a real node. Its arguments are a field mask. It answers each line of its input with JSON.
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

	"pods-api/clients/go/podsapi"
)

func main() {
	ctx, options := context.Background(), podsapi.Options{Fields: os.Args[1:]}
	pods := podsapi.StartCache(ctx, options)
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
		case "container":
			found, _ = pods.ByContainerID(key)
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
