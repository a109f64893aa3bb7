# Builds the image of pods-api, with its eBPF programs, on any host:
#
#   docker build --tag localhost/pods-api:0.7.0 .
#
# The image has the same files as that of `cargo xtask image`: the program, its libraries and their licences.

# Any image of Debian 12 whose apt sources include the security updates. Only the build runs in it.
ARG BASE=debian:12

FROM ${BASE} AS build
# Debian's rustc-web is new enough for the server, and also compiles for BPF.
RUN apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
    ca-certificates cargo-web gcc git libc6-dev rustc-web
ENV PATH=/root/.cargo/bin:/usr/sbin:/usr/bin:/sbin:/bin
WORKDIR /pods-api
COPY . .
# The eBPF object of this release, in the build context. With it, the build needs no compiler for BPF.
ARG EBPF_OBJECT=
ENV PODS_API_BUILD_EBPF=${EBPF_OBJECT:+/pods-api/$EBPF_OBJECT}
# The archive has one layer, which is its largest file.
RUN cargo xtask image --output /archive \
    && tar --extract --file /archive/*.tar --directory /archive \
    && mkdir /image \
    && tar --extract --file "$(ls -S /archive/blobs/sha256/* | head -n 1)" --directory /image

FROM scratch
COPY --from=build /image /
ENV PATH=/usr/local/bin:/bin PODS_API_ADMIN=127.0.0.1:9477
ENTRYPOINT ["/usr/local/bin/pods-api"]
