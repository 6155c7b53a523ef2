# An unmodified nginx with the static binary of Quorate. nginx and its configuration come from this host (see image), because
# the example must work without a registry. With a registry, replace the first two instructions:
#
#   FROM nginx:1.28.0
#   COPY nginx.conf /etc/nginx/
#   COPY adapters.toml /etc/quorate/
FROM scratch
ADD rootfs.tar /
COPY --from=quorate/quorate:0.2.0 /quorate /quorate
USER 65532:65532
ENV QUORATE_ADAPTERS_FILE=/etc/quorate/adapters.toml QUORATE_OPS_LISTEN=0.0.0.0:7174
EXPOSE 8080 7174
ENTRYPOINT ["/quorate", "run", "--"]
CMD ["/usr/sbin/nginx", "-e", "stderr"]
