pods-api boot 1
5400 d3e20a1d
10d230ef-dfcc-44bf-8b6f-3531bc9cfa02
/run/containerd/containerd.sock
