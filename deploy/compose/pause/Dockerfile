# An idle container that owns the network which an application shares with its sidecar, like the first container of a pod in
# Kubernetes. It has `sleep` from this host (see build-image.sh). With a registry, use registry.k8s.io/pause instead.
FROM scratch
ADD rootfs.tar /
USER 65532:65532
# As process 1, `sleep` would ignore SIGTERM.
STOPSIGNAL SIGKILL
ENTRYPOINT ["/sleep", "infinity"]
