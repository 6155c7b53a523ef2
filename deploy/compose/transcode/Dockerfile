# The example `transcode` with ffmpeg from this host and the quorate binary (see image).
FROM scratch
ADD rootfs.tar /
COPY --from=quorate/quorate:0.1.2 /quorate /quorate
# An empty volume that is mounted here gets the same owner.
COPY --chown=65532:65532 blobs /blobs
USER 65532:65532
ENTRYPOINT ["/transcode"]
