# The images of Quorate, for the processor of this host. Only Docker is needed, with or without BuildKit:
#
#   docker build --target work-queue --tag quorate/work-queue:0.2.0 .
#
# The targets are work-queue, leader-election, scatter-gather and quorate. `make images` and `make dist` read these stages and
# `common` from this file, so it is the only definition of the images. deploy/images/build expects no empty line in a stage.
#
# The classic builder runs every stage above its target. Those that compose.yaml needs therefore come first.

# The compiler. With the variable BINARIES in this image, the static programs in that directory are used instead.
ARG RUST_IMAGE=rust:1.95.0-slim-bookworm
# The base of the client of compose.yaml. The images of Quorate have none.
ARG DEBIAN_IMAGE=debian:bookworm-slim

FROM ${RUST_IMAGE} AS source
COPY . /quorate

FROM source AS work-queue-files
RUN /quorate/deploy/images/unpack /images work-queue

FROM scratch AS common
LABEL org.opencontainers.image.source="https://github.com/quorate/quorate" \
      org.opencontainers.image.documentation="https://github.com/quorate/quorate/blob/main/docs/operations.md" \
      org.opencontainers.image.licenses="MIT OR Apache-2.0" \
      org.opencontainers.image.vendor="The Quorate authors" \
      org.opencontainers.image.base.name="scratch"
USER 65532:65532
STOPSIGNAL SIGTERM
ENV QUORATE_LOG_FORMAT=json

FROM common AS work-queue
LABEL org.opencontainers.image.title="quorate/work-queue" \
      org.opencontainers.image.description="A replicated work queue that syncs every write to disk"
COPY --from=work-queue-files /images/work-queue /
WORKDIR /var/lib/quorate
# Probes must reach the ops port, which is read-only and shows no payloads.
ENV QUORATE_DATA_DIR=/var/lib/quorate QUORATE_OPS_LISTEN=[::]:7172
EXPOSE 7072 7172 7272
HEALTHCHECK --interval=5s --timeout=4s --start-period=30s --retries=3 CMD ["/quorate-work-queue", "healthcheck"]
ENTRYPOINT ["/quorate-work-queue"]
CMD ["serve"]

# Only for compose.yaml: the command line, with a shell for the scripts that prepare the volumes and choose the user.
FROM ${DEBIAN_IMAGE} AS compose-client
COPY --from=work-queue-files /images/work-queue/quorate-work-queue /usr/local/bin/quorate
COPY deploy/compose/start /usr/local/bin

# These images share one build, because most of their crates are the same.
FROM source AS other-files
RUN /quorate/deploy/images/unpack /images leader-election scatter-gather quorate

FROM common AS leader-election
LABEL org.opencontainers.image.title="quorate/leader-election" \
      org.opencontainers.image.description="Leader election next to an application, with fencing tokens"
COPY --from=other-files /images/leader-election /
WORKDIR /var/lib/quorate
ENV QUORATE_DATA_DIR=/var/lib/quorate QUORATE_OPS_LISTEN=[::]:7171
EXPOSE 7071 7171 7271
HEALTHCHECK --interval=5s --timeout=4s --start-period=30s --retries=3 CMD ["/quorate-leader-election", "healthcheck"]
ENTRYPOINT ["/quorate-leader-election"]
CMD ["serve"]

FROM common AS scatter-gather
LABEL org.opencontainers.image.title="quorate/scatter-gather" \
      org.opencontainers.image.description="Scatter/gather root and leaf gate, with partial results within a deadline"
COPY --from=other-files /images/scatter-gather /
WORKDIR /var/lib/quorate
# It has no replicas, and so neither a data directory nor a port for peers.
ENV QUORATE_OPS_LISTEN=[::]:7173
EXPOSE 7073 7173
HEALTHCHECK --interval=5s --timeout=4s --start-period=30s --retries=3 CMD ["/quorate-scatter-gather", "healthcheck"]
ENTRYPOINT ["/quorate-scatter-gather"]
CMD ["serve"]

FROM common AS quorate
LABEL org.opencontainers.image.title="quorate/quorate" \
      org.opencontainers.image.description="All of Quorate: servers, sidecars, workers, the command line and its benchmarks"
COPY --from=other-files /images/quorate /
WORKDIR /var/lib/quorate
# The ops port depends on the pattern, and many commands are not servers. The image therefore has no health check.
ENV QUORATE_DATA_DIR=/var/lib/quorate
EXPOSE 7071 7171 7271 7072 7172 7272 7073 7173
ENTRYPOINT ["/quorate"]
CMD ["--help"]
