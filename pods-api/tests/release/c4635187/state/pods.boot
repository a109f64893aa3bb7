pods-api boot 1
5400 21cc9f8a
232dbc0b-ef4e-4ccc-984b-a00df581acb1
/run/containerd/containerd.sock
