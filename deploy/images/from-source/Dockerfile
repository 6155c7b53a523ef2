# Builds every image from source on a host without Rust. It needs BuildKit and a network:
#
#   docker build -f deploy/images/from-source/Dockerfile --target work-queue -t quorate/work-queue:0.1.0 .
#
# Targets: leader-election, work-queue, scatter-gather, quorate (default). `make images` creates the same files in a
# reproducible layer. This file needs docker.io and crates.io. The tests cannot reach them, so this file is not tested.
FROM rust:1.95.0-bookworm AS build
WORKDIR /quorate
COPY . .
# The binary is static and contains glibc. With an explicit target, build scripts are still linked dynamically.
RUN RUSTFLAGS="-C target-feature=+crt-static" cargo build --locked --profile dist --target x86_64-unknown-linux-gnu \
        -p quorate-leader-election -p quorate-work-queue -p quorate-scatter-gather -p quorate -p quorate-bench --bins \
        --features quorate-leader-election/server,quorate-work-queue/server,quorate-work-queue/s3,quorate-scatter-gather/server \
    && mkdir -p /root-fs/etc /root-fs/tmp /root-fs/var/lib/quorate /root-fs/usr/share/doc/quorate \
    && printf 'root:x:0:0:root:/:/nonexistent\nquorate:x:65532:65532:quorate:/var/lib/quorate:/nonexistent\n' > /root-fs/etc/passwd \
    && printf 'root:x:0:\nquorate:x:65532:\n' > /root-fs/etc/group \
    && printf 'hosts: files dns\n' > /root-fs/etc/nsswitch.conf \
    && cp LICENSE-APACHE LICENSE-MIT /root-fs/usr/share/doc/quorate/ \
    && chmod 1777 /root-fs/tmp && chmod 0700 /root-fs/var/lib/quorate && chown 65532:65532 /root-fs/var/lib/quorate \
    && for binary in quorate-leader-election quorate-work-queue quorate-scatter-gather quorate quorate-bench; do \
           strip --strip-all -o /$binary target/x86_64-unknown-linux-gnu/dist/$binary; \
       done

FROM scratch AS base
ARG VERSION=0.1.0
ARG REVISION=unknown
LABEL org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION" \
      org.opencontainers.image.source="https://github.com/quorate/quorate" \
      org.opencontainers.image.documentation="https://github.com/quorate/quorate/blob/main/docs/operations.md" \
      org.opencontainers.image.licenses="MIT OR Apache-2.0" \
      org.opencontainers.image.vendor="The Quorate authors" \
      org.opencontainers.image.base.name="scratch"
COPY --from=build /root-fs /
USER 65532:65532
WORKDIR /var/lib/quorate
ENV QUORATE_LOG_FORMAT=json
STOPSIGNAL SIGTERM

FROM base AS leader-election
LABEL org.opencontainers.image.title="quorate/leader-election" \
      org.opencontainers.image.description="Leader election next to an application, with fencing tokens"
COPY --from=build /quorate-leader-election /quorate-leader-election
ENV QUORATE_DATA_DIR=/var/lib/quorate QUORATE_OPS_LISTEN=0.0.0.0:7171
EXPOSE 7071 7171 7271
HEALTHCHECK --interval=5s --timeout=4s --start-period=30s --retries=3 CMD ["/quorate-leader-election", "healthcheck"]
ENTRYPOINT ["/quorate-leader-election"]
CMD ["serve"]

FROM base AS work-queue
LABEL org.opencontainers.image.title="quorate/work-queue" \
      org.opencontainers.image.description="A replicated work queue that syncs every write to disk"
COPY --from=build /quorate-work-queue /quorate-work-queue
ENV QUORATE_DATA_DIR=/var/lib/quorate QUORATE_OPS_LISTEN=0.0.0.0:7172
EXPOSE 7072 7172 7272
HEALTHCHECK --interval=5s --timeout=4s --start-period=30s --retries=3 CMD ["/quorate-work-queue", "healthcheck"]
ENTRYPOINT ["/quorate-work-queue"]
CMD ["serve"]

FROM base AS scatter-gather
LABEL org.opencontainers.image.title="quorate/scatter-gather" \
      org.opencontainers.image.description="Scatter/gather root and leaf gate, with partial results within a deadline"
COPY --from=build /quorate-scatter-gather /quorate-scatter-gather
ENV QUORATE_OPS_LISTEN=0.0.0.0:7173
EXPOSE 7073 7173
HEALTHCHECK --interval=5s --timeout=4s --start-period=30s --retries=3 CMD ["/quorate-scatter-gather", "healthcheck"]
ENTRYPOINT ["/quorate-scatter-gather"]
CMD ["serve"]

FROM base AS quorate
LABEL org.opencontainers.image.title="quorate/quorate" \
      org.opencontainers.image.description="All of Quorate: servers, sidecars, workers, the command line and its benchmarks"
COPY --from=build /quorate /quorate-bench /
ENV QUORATE_DATA_DIR=/var/lib/quorate
EXPOSE 7071 7171 7271 7072 7172 7272 7073 7173
ENTRYPOINT ["/quorate"]
CMD ["--help"]
