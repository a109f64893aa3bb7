pods-api boot 1
5400 f2e19e47
54db7a8e-6c11-421a-ae8f-981b065fe450
/run/containerd/containerd.sock
