# The binaries of a release, for each platform in a directory of its own: `linux/amd64/runi` and `linux/arm64/runi`.
FROM gcr.io/distroless/cc-debian12:nonroot
ARG TARGETPLATFORM
COPY ${TARGETPLATFORM}/runi /usr/local/bin/runi
COPY ${TARGETPLATFORM}/LICENSE ${TARGETPLATFORM}/NOTICES /usr/share/doc/runi/
WORKDIR /workspace
ENTRYPOINT ["/usr/local/bin/runi"]
