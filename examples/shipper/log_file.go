package main

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"time"
)

// A longer line is printed in parts.
const maxLineBytes = 1 << 20

// How long the start of a line waits for its rest. If a container ends without a newline, the runtime writes no rest.
const maxPartialWait = 3 * time.Second

// A logLine is a line that a container has written.
type logLine struct {
	path, stream, text string
	// A record with the zero time is printed without one.
	time time.Time
}

// A partialLine is the start of a line. It has the time of its last entry.
type partialLine struct {
	logLine
	readAt time.Time
}

// A logFile is one file of a log, in the format of the Container Runtime Interface (CRI).
type logFile struct {
	*os.File
	inode inode
	// The path of the log, also if this file is rotated.
	path string
	// What has been read of the last entry.
	entry string
	// The start of a long line, by its stream. All files of a log share this.
	partial map[string]partialLine
	// Set at the first entry that cannot be parsed.
	formatError error
}

func (f *logFile) isRemoved() bool {
	info, err := f.Stat()
	return err != nil || info.Sys().(*syscall.Stat_t).Nlink == 0
}

// read reads entries of the form "TIME STREAM TAG TEXT". The runtime splits a long line into several, and gives all but
// the last the tag P.
func (f *logFile) read(reader *bufio.Reader, emit func(logLine)) error {
	for {
		text, err := reader.ReadString('\n')
		f.entry += text
		if err == io.EOF {
			return f.formatError
		} else if err != nil {
			return err
		}
		parts := strings.SplitN(strings.TrimSuffix(f.entry, "\n"), " ", 4)
		f.entry = ""
		if len(parts) < 4 || (parts[1] != "stdout" && parts[1] != "stderr") {
			if f.formatError == nil {
				f.formatError = fmt.Errorf("skipping lines of %s that are not in the CRI format, such as Docker's JSON", f.Name())
			}
			continue
		}

		line := logLine{path: f.path, stream: parts[1], text: f.partial[parts[1]].text + parts[3]}
		line.time, _ = time.Parse(time.RFC3339Nano, parts[0])
		if parts[2] == "P" && len(line.text) < maxLineBytes {
			f.partial[line.stream] = partialLine{line, time.Now()}
			continue
		}
		delete(f.partial, line.stream)
		emit(line)
	}
}

// flush emits the partial lines whose last entries were read at this time or earlier.
func (f *logFile) flush(readUntil time.Time, emit func(logLine)) {
	for stream, line := range f.partial {
		if !line.readAt.After(readUntil) {
			delete(f.partial, stream)
			emit(line.logLine)
		}
	}
}
