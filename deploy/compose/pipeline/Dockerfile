# The pipeline, the programs of this host that it needs, and the quorate binary (see image).
FROM scratch
ADD rootfs.tar /
COPY --from=quorate/quorate:0.2.0 /quorate /quorate
USER 65532:65532
ENV PATH=/bin
ENTRYPOINT ["/quorate"]
