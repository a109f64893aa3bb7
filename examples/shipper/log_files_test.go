package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A follower follows the logs of an empty working directory.
type follower struct {
	*testing.T
	logs  *logFiles
	lines []string
}

func follow(t *testing.T, include string) *follower {
	t.Chdir(t.TempDir())
	f := &follower{T: t}
	f.logs = newLogFiles(include, "own*", func(line logLine) { f.lines = append(f.lines, line.path+" "+line.text) })
	return f
}

func (f *follower) check(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *follower) write(path, text string) {
	old, _ := os.ReadFile(path)
	f.check(os.WriteFile(path, append(old, text...), 0o600))
}

func (f *follower) expectLines(want ...string) {
	f.Helper()
	f.lines = nil
	if problems := f.logs.poll(); problems != nil || !slices.Equal(f.lines, want) {
		f.Fatalf("got %q and %q, want %q", f.lines, problems, want)
	}
}

// expectProblem also checks that the problem is reported only once.
func (f *follower) expectProblem(want string) {
	f.Helper()
	if problems := f.logs.poll(); len(problems) != 1 || !strings.Contains(problems[0], want) {
		f.Fatalf("got %q, want %q", problems, want)
	}
	f.expectLines()
}

func TestLongLinesAreJoined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := follow(t, "*.log")
		f.write("own.log", "T stdout F own\n")
		f.write("0.log", "T stdout P a \nT stderr F b\nT stdout F c")
		f.expectLines("0.log b")
		f.write("0.log", "d\nT stdout F \nT stdout P last\n")
		f.expectLines("0.log a cd", "0.log ")
		f.check(os.Remove("0.log"))
		f.expectLines("0.log last")
	})
}

func TestLastLineWithoutANewlineIsEmittedOnceWithItsOwnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := follow(t, "*.log")
		var written time.Time
		emit := f.logs.emit
		f.logs.emit = func(line logLine) {
			written = line.time
			emit(line)
		}
		for _, entry := range []string{"1999-01-01T00:00:01Z stdout P a\n", "1999-01-01T00:00:02Z stdout P b\n"} {
			f.write("0.log", entry)
			f.expectLines()
			time.Sleep(maxPartialWait - 1)
			f.expectLines()
		}
		time.Sleep(1)
		f.expectLines("0.log ab")
		if got := written.Format(time.RFC3339); got != "1999-01-01T00:00:02Z" {
			t.Errorf("the line has the time %s", got)
		}
		f.check(os.Remove("0.log"))
		f.expectLines()
	})
}

func TestRotationLosesNoLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rotated = "0.log.20270105-131800"
		f := follow(t, "*.log")
		f.write("0.log", "T stdout F a\n")
		f.expectLines("0.log a")
		f.check(os.Rename("0.log", rotated))
		f.expectLines()
		f.write(rotated, "T stdout F b\n")
		f.write("0.log", "")
		f.expectLines("0.log b")
		f.write(rotated, "T stdout P c\n")
		f.write("0.log", "T stdout F d\n")
		f.expectLines("0.log cd")

		f.write(rotated+".gz", "compressed\n")
		f.check(os.Remove(rotated))
		f.expectLines()
		if len(f.logs.files) != 1 || len(f.logs.isOpen) != 1 {
			t.Error("the removed file is still open")
		}
	})
}

func TestFileThatIsRotatedBetweenTwoPollsIsReadFirst(t *testing.T) {
	f := follow(t, "*.log")
	f.write("0.log.20270105-131800", "T stdout F a\n")
	f.write("0.log", "T stdout F b\n")
	f.expectLines("0.log a", "0.log b")
}

func TestLogThatCannotBeOpenedOrParsedIsReported(t *testing.T) {
	f := follow(t, "pods/*/*.log")
	f.expectProblem("open pods: no such file")
	f.check(os.MkdirAll("pods/web", 0o700))
	f.write("pods/file", "")
	f.expectLines()

	f.check(os.Symlink("/docker/a-json.log", "pods/web/0.log"))
	f.expectProblem("pods/web/0.log links to /docker/a-json.log")
	f.write("pods/web/1.log", `{"log":"a line with blanks\n","stream":"stdout"}`+"\n")
	f.expectProblem("pods/web/1.log that are not in the CRI format")
	// Unlike a missing permission, a loop of links also stops root.
	f.check(os.Symlink("2.log", "pods/web/2.log"))
	f.expectProblem("open pods/web/2.log: too many levels")
	f.check(os.Symlink("loop", "pods/loop"))
	f.expectProblem("open pods/loop: too many levels")
}
