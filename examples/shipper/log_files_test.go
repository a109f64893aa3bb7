package main

import (
	"os"
	"slices"
	"testing"
)

func TestLinesAreJoinedAndFollowedOverARotation(t *testing.T) {
	t.Chdir(t.TempDir())
	var lines []string
	logs := newLogFiles("*.log", "own*", func(line logLine) { lines = append(lines, line.path+" "+line.text) })
	write := func(path, text string) {
		old, _ := os.ReadFile(path)
		if err := os.WriteFile(path, append(old, text...), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	poll := func(want ...string) {
		t.Helper()
		lines = nil
		if err := logs.poll(); err != nil || !slices.Equal(lines, want) {
			t.Fatalf("got %q and %v, want %q", lines, err, want)
		}
	}

	write("own.log", "T stdout F own\n")
	write("0.log", "T stdout P a \nT stderr F b\nT stdout F c")
	poll("0.log b")
	write("0.log", "d\nT stdout F \n")
	if err := os.Rename("0.log", "0.log.1"); err != nil {
		t.Fatal(err)
	}
	write("0.log", "T stdout F e\n")
	poll("0.log a cd", "0.log ")
	poll("0.log e")
}
