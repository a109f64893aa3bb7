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

// A logLine is a line that a container has written.
type logLine struct {
	path, stream, text string
	// A record with the zero time is printed without one.
	time time.Time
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
	partial map[string]string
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

		line := logLine{path: f.path, stream: parts[1], text: f.partial[parts[1]] + parts[3]}
		if parts[2] == "P" && len(line.text) < maxLineBytes {
			f.partial[line.stream] = line.text
			continue
		}
		delete(f.partial, line.stream)
		line.time, _ = time.Parse(time.RFC3339Nano, parts[0])
		emit(line)
	}
}

// flush emits the last lines of a container that has not ended them.
func (f *logFile) flush(emit func(logLine)) {
	for stream, text := range f.partial {
		emit(logLine{path: f.path, stream: stream, text: text})
	}
}
