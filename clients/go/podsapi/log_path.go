package podsapi

// The kubelet writes the log of each run of a container to NAMESPACE_POD_UID/CONTAINER/RUN.log, and links to it from
// POD_NAMESPACE_CONTAINER-ID.log. No name can contain an underscore, so each part is known by its place, counted from the
// end of the path.

import (
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/types"
)

const (
	// The digits of a whole container ID. The name of a container is shorter.
	idLength = 64
	// The kubelet cuts the name of a link to this length, without its extension.
	cutLinkLength = 255 - len(".log")
)

// A logPath has what a path says: uid, or id, or cutLink.
type logPath struct {
	uid types.UID
	// Empty for the directory of a pod.
	container string
	// unknownRun for a directory.
	run int32
	id  string
	// What is left of the name of a link, without its extension.
	cutLink string
}

func parseLogPath(path string) (logPath, bool) {
	rest, name := splitLast(path)
	if stem, ok := strings.CutSuffix(name, ".log"); ok {
		id := stem[strings.LastIndexByte(stem, '-')+1:]
		if len(id) == idLength && strings.Count(stem, "_") == 2 && !strings.Contains(id, "_") {
			return logPath{id: id}, true
		}
		if len(stem) == cutLinkLength {
			return logPath{cutLink: stem}, true
		}
	}

	log := logPath{run: unknownRun}
	if run, ok := parseRun(name); ok {
		log.run = run
		rest, log.container = splitLast(rest)
		_, name = splitLast(rest)
	} else if !strings.Contains(name, "_") {
		log.container = name
		_, name = splitLast(rest)
	}
	log.uid = types.UID(name[strings.LastIndexByte(name, '_')+1:])
	hasDot := strings.Contains(log.container, ".") || strings.Contains(string(log.uid), ".")
	return log, strings.Count(name, "_") == 2 && log.uid != "" && !hasDot
}

// splitLast returns the directory of a path, and its last part.
func splitLast(path string) (directory, name string) {
	path = strings.TrimRight(path, "/")
	slash := strings.LastIndexByte(path, '/')
	return path[:slash+1], path[slash+1:]
}

// parseRun reads a name such as "3.log". Rotation adds further extensions.
func parseRun(name string) (int32, bool) {
	digits, rotation, ok := strings.Cut(name, ".log")
	if !ok || digits == "" || len(digits) > 9 || strings.Trim(digits, "0123456789") != "" || (rotation != "" && rotation[0] != '.') {
		return 0, false
	}
	run, err := strconv.ParseInt(digits, 10, 32)
	return int32(run), err == nil
}

func (s *store) byLogPath(log logPath) (Match, bool) {
	if log.id != "" {
		return s.byContainerID(log.id)
	}
	if log.cutLink != "" {
		return s.byCutLink(log.cutLink)
	}
	e := s.uids[log.uid]
	m, ok := e.match()
	if !ok {
		return m, false
	}
	m.ContainerName = log.container
	if log.run == unknownRun || s.hidden.restartCounts {
		return m, true
	}
	for _, c := range e.containers {
		if c.name == log.container && c.run == log.run {
			m.ContainerID = c.id
			break
		}
	}
	return m, true
}

// byCutLink compares a name with those of the links of all containers. It returns only what all that fit have in common.
func (s *store) byCutLink(stem string) (m Match, found bool) {
	if s.hidden.disable(IndexName) || s.hidden.disable(IndexContainerID) {
		return Match{}, false
	}
	for _, e := range s.uids {
		for _, c := range e.containers {
			digits, fits := fitLink(stem, e.pod.Name, "_", e.pod.Namespace, "_", c.name, "-")
			switch {
			case !fits || !strings.HasPrefix(c.id, digits) || e.expired():
			case !found:
				m, found = e.match()
				m.ContainerName = c.name
				// Fewer digits could also be those of a run that the cache has not seen.
				if len(digits) >= shortID {
					m.ContainerID = c.id
				}
			case m.Pod != e.pod:
				return Match{}, false
			case m.ContainerName != c.name:
				m.ContainerName, m.ContainerID = "", ""
			default:
				m.ContainerID = ""
			}
		}
	}
	return m, found
}

// fitLink reports whether a name and the joined parts are equal as far as both go, and returns the rest of the name.
func fitLink(name string, parts ...string) (rest string, fits bool) {
	for _, part := range parts {
		length := min(len(name), len(part))
		if name[:length] != part[:length] {
			return "", false
		}
		name = name[length:]
	}
	return name, true
}
