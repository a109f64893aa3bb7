pods-api boot 1
5400 84c541ec
c02b0804-6340-4a6e-a70e-0aeebccdebb4
/run/containerd/containerd.sock
