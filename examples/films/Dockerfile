# build-images.sh packs rootfs.tar. With a registry, any image with sh, bash and ffmpeg can replace this stage.
FROM scratch AS tools
ADD rootfs.tar /

FROM tools AS encoder
COPY encode /opt/encoder/
ENV PATH=/opt/encoder:/usr/local/bin:/usr/bin:/bin PRESET=veryfast
