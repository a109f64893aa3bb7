pods-api boot 1
5467 6fb96761
97a77a00-5188-4407-ac0e-783da9badc3b
/run/containerd/containerd.sock
