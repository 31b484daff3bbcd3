# The build context has the files of a release, for each platform in a directory of its own: `linux/amd64/runi` and `linux/arm64/runi`.
FROM debian:13-slim
# GitOps and packages need git. Key commands and the Helm chart need a shell and curl.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates curl git \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 65532 nonroot \
    && useradd --uid 65532 --gid 65532 --create-home --no-log-init --shell /usr/sbin/nologin nonroot \
    && install --directory --owner nonroot --group nonroot /workspace
ARG TARGETPLATFORM
COPY ${TARGETPLATFORM}/runi /usr/local/bin/runi
COPY ${TARGETPLATFORM}/LICENSE ${TARGETPLATFORM}/NOTICES /usr/share/doc/runi/
# Kubernetes can check `runAsNonRoot` only for a numeric user.
USER 65532:65532
WORKDIR /workspace
ENTRYPOINT ["/usr/local/bin/runi"]
