# Your own image as a worker, with one additional static binary. The application here is a shell script with the tools that
# it calls, copied from this host (deploy/worker/build-image.sh), because the example must work without a registry. In your
# Dockerfile, only these lines are new:
#
#   FROM your/application:1.2.3
#   COPY --from=quorate/quorate:0.2.0 /quorate /quorate
#   ENTRYPOINT ["/quorate"]
#   CMD ["work", "QUEUE", "--", "/your/command"]
FROM scratch
ADD rootfs.tar /
COPY --from=quorate/quorate:0.2.0 /quorate /quorate
USER 65532:65532
ENTRYPOINT ["/quorate"]
CMD ["work", "letters", "--", "/worker.sh"]
