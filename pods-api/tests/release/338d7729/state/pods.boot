pods-api boot 1
5467 1c2e3087
9d5198bd-27f4-4bbd-9c64-7954e11bbbb3
/run/containerd/containerd.sock
