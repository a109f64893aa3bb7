package main

import (
	"bufio"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// A longer line is printed in parts.
const maxLineBytes = 1 << 20

// A logLine is a line that a container has written.
type logLine struct {
	path, stream, text string
	time               time.Time
}

// logFiles follows the files that match one pattern and not another.
type logFiles struct {
	include, exclude string
	emit             func(logLine)
	open             map[string]*logFile
}

type logFile struct {
	*os.File
	// What has been read of the last entry.
	entry string
	// The start of a long line, by its stream.
	partial map[string]string
}

func newLogFiles(include, exclude string, emit func(logLine)) *logFiles {
	return &logFiles{include: include, exclude: exclude, emit: emit, open: map[string]*logFile{}}
}

// poll emits the new lines of all files.
func (l *logFiles) poll() error {
	paths, problems := filepath.Glob(l.include)
	for _, path := range paths {
		if isExcluded, _ := filepath.Match(l.exclude, path); isExcluded || l.open[path] != nil {
			continue
		}
		if file, err := os.Open(path); err == nil {
			l.open[path] = &logFile{File: file, partial: map[string]string{}}
		} else if !errors.Is(err, fs.ErrNotExist) {
			problems = errors.Join(problems, err)
		}
	}

	reader := bufio.NewReader(nil)
	for path, file := range l.open {
		// A file that the kubelet has rotated or removed is read once more, and then closed.
		isCurrent := file.isAtItsPath()
		reader.Reset(file)
		problems = errors.Join(problems, file.read(reader, l.emit))
		if !isCurrent {
			file.Close()
			delete(l.open, path)
		}
	}
	return problems
}

func (f *logFile) isAtItsPath() bool {
	opened, err := f.Stat()
	current, pathErr := os.Stat(f.Name())
	return err == nil && pathErr == nil && os.SameFile(opened, current)
}

// read reads entries of the form "TIME STREAM TAG TEXT". The runtime splits a long line into several, and gives all but
// the last the tag P.
func (f *logFile) read(reader *bufio.Reader, emit func(logLine)) error {
	for {
		text, err := reader.ReadString('\n')
		f.entry += text
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		parts := strings.SplitN(strings.TrimSuffix(f.entry, "\n"), " ", 4)
		f.entry = ""
		if len(parts) < 4 {
			continue
		}

		line := logLine{path: f.Name(), stream: parts[1], text: f.partial[parts[1]] + parts[3]}
		if parts[2] == "P" && len(line.text) < maxLineBytes {
			f.partial[line.stream] = line.text
			continue
		}
		delete(f.partial, line.stream)
		// A record with the zero time is printed without one.
		line.time, _ = time.Parse(time.RFC3339Nano, parts[0])
		emit(line)
	}
}
