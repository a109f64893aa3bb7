pods-api boot 1
5400 6e3bb573
4530a7e4-b8d2-4010-b423-0b16cfc87a72
/run/containerd/containerd.sock
