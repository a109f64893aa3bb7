package main

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

// The kubelet rotates a log by adding the time to its name. It compresses that file at the next rotation.
var rotation = regexp.MustCompile(`\.\d{8}-\d{6}$`)

// logFiles follows the logs whose paths match one pattern and not another.
//
// It knows a file by its inode, and reads it until it is removed. The runtime still writes to a rotated file for a
// moment, even after it has created the next one.
type logFiles struct {
	include, exclude string
	emit             func(logLine)
	// The files of one log are in the order in which they were written.
	files  []*logFile
	isOpen map[inode]bool
	// The problems of the current poll, as texts.
	problems map[string]bool
}

type inode struct{ device, number uint64 }

func inodeOf(info fs.FileInfo) inode {
	stat := info.Sys().(*syscall.Stat_t)
	return inode{uint64(stat.Dev), stat.Ino}
}

func newLogFiles(include, exclude string, emit func(logLine)) *logFiles {
	return &logFiles{include: include, exclude: exclude, emit: emit, isOpen: map[inode]bool{}}
}

// poll emits the new lines of all files. It returns the problems that the last poll did not have.
func (l *logFiles) poll() (newProblems []string) {
	known := l.problems
	l.problems = map[string]bool{}
	// A slow poll must not end the wait of a line whose rest it has not looked for yet.
	overdue := time.Now().Add(-maxPartialWait)
	l.openNewFiles()
	l.readFiles()
	for _, file := range l.files {
		file.flush(overdue, l.emit)
	}
	for problem := range l.problems {
		if !known[problem] {
			newProblems = append(newProblems, problem)
		}
	}
	slices.Sort(newProblems)
	return newProblems
}

func (l *logFiles) report(err error) {
	if err != nil {
		l.problems[err.Error()] = true
	}
}

func (l *logFiles) openNewFiles() {
	var current []string
	for _, name := range l.glob(l.include + "*") {
		path := rotation.ReplaceAllString(name, "")
		isIncluded, _ := filepath.Match(l.include, path)
		isExcluded, _ := filepath.Match(l.exclude, path)
		switch {
		case !isIncluded || isExcluded:
		case name == path:
			current = append(current, path)
		default:
			l.report(l.open(name, path))
		}
	}
	for _, path := range current {
		l.report(l.open(path, path))
	}
}

// glob is like filepath.Glob, which says nothing about a directory that it may not read.
func (l *logFiles) glob(pattern string) (names []string) {
	directories := []string{filepath.Dir(pattern)}
	hasWildcard := strings.ContainsAny(directories[0], `*?[\`)
	if hasWildcard {
		directories = l.glob(directories[0])
	}
	for _, directory := range directories {
		entries, err := os.ReadDir(directory)
		// A match can be a file, or can have been removed since.
		if !hasWildcard || !(errors.Is(err, syscall.ENOTDIR) || errors.Is(err, fs.ErrNotExist)) {
			l.report(err)
		}
		for _, entry := range entries {
			isMatch, err := filepath.Match(filepath.Base(pattern), entry.Name())
			l.report(err)
			if isMatch {
				names = append(names, filepath.Join(directory, entry.Name()))
			}
		}
	}
	return names
}

// open opens a file of the log with this path, unless it is open.
func (l *logFiles) open(name, path string) error {
	if info, err := os.Stat(name); err == nil && l.isOpen[inodeOf(info)] {
		return nil
	}
	file, err := os.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		if target, err := os.Readlink(name); err == nil {
			return fmt.Errorf("%s links to %s, which is missing; mount its directory", name, target)
		}
		// The kubelet has just rotated or removed it.
		return nil
	} else if err != nil {
		return err
	}
	info, err := file.Stat()
	if err != nil || l.isOpen[inodeOf(info)] {
		return errors.Join(err, file.Close())
	}

	next := &logFile{File: file, inode: inodeOf(info), path: path, partial: map[string]partialLine{}}
	if earlier := l.fileOf(path); earlier != nil {
		next.partial = earlier.partial
	}
	l.files, l.isOpen[next.inode] = append(l.files, next), true
	return nil
}

func (l *logFiles) fileOf(path string) *logFile {
	if i := slices.IndexFunc(l.files, func(file *logFile) bool { return file.path == path }); i >= 0 {
		return l.files[i]
	}
	return nil
}

func (l *logFiles) readFiles() {
	reader := bufio.NewReader(nil)
	for _, file := range slices.Clone(l.files) {
		// A removed file is read once more, and then closed.
		isRemoved := file.isRemoved()
		reader.Reset(file)
		l.report(file.read(reader, l.emit))
		if !isRemoved {
			continue
		}
		l.report(file.Close())
		l.files = slices.DeleteFunc(l.files, func(other *logFile) bool { return other == file })
		delete(l.isOpen, file.inode)
		if l.fileOf(file.path) == nil {
			file.flush(time.Now(), l.emit)
		}
	}
}
