# quorate/quorate, from the layer that `make images` creates (deploy/images/build). This file compiles nothing and
# needs no other image.
FROM scratch
LABEL org.opencontainers.image.title="quorate/quorate" \
      org.opencontainers.image.description="All of Quorate: servers, sidecars, workers, the command line and its benchmarks"
ADD rootfs.tar /
USER 65532:65532
WORKDIR /var/lib/quorate

# `quorate` is the binary for every role: `serve PATTERN`, `sidecar PATTERN`, `work QUEUE -- COMMAND`, `source`, and the commands
# for operators. Every setting is a variable (docs/configuration.md). These have a different default in the image:
#   QUORATE_DATA_DIR     the replicated log of `serve`; mount a separate volume here
#   QUORATE_LOG_FORMAT   one JSON object per line
# The port for health and metrics depends on the pattern, so it is on loopback unless QUORATE_OPS_LISTEN is set. The image has
# no health check, because many of its commands are not servers. Add one in the file that selects the role.
ENV QUORATE_DATA_DIR=/var/lib/quorate \
    QUORATE_LOG_FORMAT=json
# API, ops and peers of leader election, work queue and scatter/gather
EXPOSE 7071 7171 7271 7072 7172 7272 7073 7173
STOPSIGNAL SIGTERM
ENTRYPOINT ["/quorate"]
CMD ["--help"]
