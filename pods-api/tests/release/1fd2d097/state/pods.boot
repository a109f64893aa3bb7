pods-api boot 1
5467 ac02eb0c
e4b821de-1cdc-4cbb-8099-9eb447e96826
/run/containerd/containerd.sock
