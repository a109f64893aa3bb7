pods-api boot 1
5400 a3f1b495
a221a31c-247a-4e20-8d79-064dc421da44
/run/containerd/containerd.sock
