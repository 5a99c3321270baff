# Hearth container image. Build it from the repository root:
#
#     docker build --file docker/Dockerfile --tag localhost/hearth:0.2.0-dev .
#
# With Podman or Buildah, add `--format docker`, or the image has no health check.
#
# `cargo xtask package` also uses this file, overriding the `files` stage with prebuilt files.

FROM docker.io/library/rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo xtask package --image-files /files

FROM scratch AS files
COPY --from=build /files/ /

# Runtime image: the binary, its shared libraries, CA certificates, the web client and the manual. No shell.
FROM scratch
COPY --from=files /system/ /
COPY --from=files --chown=65532:65532 /data/ /var/lib/hearth/
# `hearth calls setup` writes here. A new volume mounted at this path inherits the directory's owner.
COPY --from=files --chown=65532:65532 /data/ /etc/coturn/

# The server writes only to its data directory, so the root file system can be read-only.
ENV PATH=/usr/bin \
    TMPDIR=/var/lib/hearth \
    HEARTH_DATA_DIR=/var/lib/hearth \
    HEARTH_DATABASE__WAIT_SECS=300 \
    HEARTH_C2S__LISTEN=0.0.0.0:5222,[::]:5222 \
    HEARTH_C2S__TLS_LISTEN=0.0.0.0:5223,[::]:5223 \
    HEARTH_S2S__LISTEN=0.0.0.0:5269,[::]:5269 \
    HEARTH_S2S__TLS_LISTEN=0.0.0.0:5270,[::]:5270 \
    HEARTH_COMPONENTS__LISTEN=0.0.0.0:5275,[::]:5275 \
    HEARTH_HTTP__LISTEN=0.0.0.0:7070,[::]:7070 \
    HEARTH_HTTP__TLS_LISTEN=0.0.0.0:7443,[::]:7443 \
    HEARTH_ACME__LISTEN=0.0.0.0:8080,[::]:8080 \
    HEARTH_ADMIN__LISTEN=0.0.0.0:9090,[::]:9090 \
    HEARTH_ADMIN__TLS_LISTEN=0.0.0.0:9091,[::]:9091

LABEL org.opencontainers.image.title="Hearth" \
      org.opencontainers.image.description="XMPP chat server with built-in clustering" \
      org.opencontainers.image.licenses="Apache-2.0"

USER 65532:65532
WORKDIR /var/lib/hearth
VOLUME /var/lib/hearth
# Public ports only, so that `docker run --publish-all` does not expose internal ones.
EXPOSE 5222 5223 5269 5270 7443 8080
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/bin/hearth", "health"]
ENTRYPOINT ["/usr/bin/hearth"]
CMD ["run"]
