# The transcoder with Debian's ffmpeg. In the unpacked archive of a release, for the processor of your nodes:
#
#   docker build --file share/transcode/Dockerfile --tag registry.example/transcode:0.2.0 bin
#
# A base that already has ffmpeg keeps its own.
ARG BASE=debian:12-slim
FROM $BASE
RUN command -v ffmpeg || { apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends ffmpeg \
    && apt-get clean && rm -rf /var/lib/apt/lists/*; }
# An empty volume that is mounted here gets the same owner.
RUN install --directory --owner 65532 --group 65532 /blobs
COPY quorate transcode /
USER 65532:65532
ENTRYPOINT ["/transcode"]
