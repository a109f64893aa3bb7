pods-api boot 1
5467 0c9448e1
8c2c03ac-2c83-4186-8c50-b479f499d722
/run/containerd/containerd.sock
