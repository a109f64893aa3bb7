pods-api boot 1
5467 ad54562c
0b82fbd8-e02c-423b-a000-87c91a24e19f
/run/containerd/containerd.sock
