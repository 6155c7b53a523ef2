# The application of compose.yaml. It has its own Dockerfile, so that a change of it does not compile Quorate again.
ARG NODE_IMAGE=node:24-bookworm-slim
FROM ${NODE_IMAGE}
COPY --chown=65532:65532 . /app
# The directories of jobs are private, so the application has the same user as its worker.
USER 65532:65532
ENV HOST=0.0.0.0
CMD ["node", "/app/worker.mjs"]
