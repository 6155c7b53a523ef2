# Runs deploy/images/build on a host without Rust, and exports a directory with the layer and the Dockerfile of each image.
# It needs BuildKit and a network:
#
#   docker build -f deploy/images/from-source/Dockerfile --output target/images .
#   docker build -t quorate/work-queue:0.1.3 target/images/work-queue
#
# This file needs docker.io and crates.io. The tests cannot reach them, so this file is not tested.
FROM rust:1.95.0-bookworm AS build
WORKDIR /quorate
COPY . .
RUN OUT=/out deploy/images/build --layers-only \
    && mkdir /images \
    && for file in /out/*/Dockerfile; do mv "$(dirname "$file")" /images; done

FROM scratch
COPY --from=build /images /
