//go:build go1.26

package podsapi

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestCacheGetsItsFieldsBesideUpTo45PathsOfTheAgent(t *testing.T) {
	for count := 1; count <= 45; count++ {
		paths := strings.Split(Options{Fields: slices.Repeat([]string{"spec.nodeName"}, count)}.cacheMask(), ",")
		equal(t, len(paths) <= maxPaths, true)
		// A rule with these fields would hide nothing.
		equal(t, hiddenBy("uid=0,fields="+strings.Join(paths, "+")).paths, "")
		equal(t, slices.Contains(paths, "spec.containers"), false)
	}
}

func TestCacheAddsTheFieldsOfTheSharedList(t *testing.T) {
	_, listed, _ := strings.Cut(string(must(os.ReadFile("testdata/cache_fields.txt"))), "\n")
	equal(t, strings.Join(cacheFields(), "\n")+"\n", listed)
}
