# Builds the image of pods-api, with its eBPF programs, on any host:
#
#   docker build --tag localhost/pods-api:0.14.0 .
#
# The image has the same files as that of `cargo xtask image`: the program, its libraries and their licences.

# Any image of Debian 12 whose apt sources include the security updates. Only the build runs in it.
ARG BASE=debian:12

# The workspace with xtask, and with empty crates. Other edits leave it as it is, so the dependencies stay in the cache.
FROM ${BASE} AS skeleton
COPY . /source
RUN mkdir /skeleton && cd /source \
    && find . \( -name 'Cargo.*' -o -name '*.o' -o -name lib.rs -o -name main.rs -o -name build.rs -o -path '*/benches/*' \) \
        -type f -exec cp --parents {} /skeleton \; \
    && find /skeleton -name '*.rs' | while read -r file; do echo '#![allow(warnings)] fn main() {}' >"$file"; done \
    && cp -r .cargo xtask /skeleton

FROM ${BASE} AS build
# Debian's rustc-web is new enough for the server, and also compiles for BPF.
RUN apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
    ca-certificates cargo-web gcc git libc6-dev rustc-web
ENV PATH=/root/.cargo/bin:/usr/sbin:/usr/bin:/sbin:/bin
WORKDIR /pods-api
COPY --from=skeleton /skeleton .
# If Debian's compiler cannot build the eBPF programs, copy the release's `.bpf.o` file into the clone, and name it here.
ARG EBPF_OBJECT=
ENV PODS_API_BUILD_EBPF=${EBPF_OBJECT:+/pods-api/$EBPF_OBJECT}
RUN cargo xtask setup --for package && cargo build --release --package pods-api
COPY . .
# Cargo compares the times of files with those of the empty crates. The archive has one layer, which is its largest file.
RUN find . \( -name target -o -name xtask \) -prune -o -name '*.rs' -exec touch {} + \
    && cargo xtask image --output /archive \
    && tar --extract --file /archive/*.tar --directory /archive \
    && mkdir /image \
    && tar --extract --file "$(ls -S /archive/blobs/sha256/* | head -n 1)" --directory /image

FROM scratch
COPY --from=build /image /
ENV PATH=/usr/local/bin:/bin PODS_API_ADMIN=127.0.0.1:9477
ENTRYPOINT ["/usr/local/bin/pods-api"]
