# Squall in a container: one image for masters, workers and the command line.
# docker build -f deploy/docker/Dockerfile -t squall .

FROM rust:1.95-bookworm AS build
# Node.js bundles the dashboard, and is not in the final image.
RUN apt-get update && apt-get install -y --no-install-recommends nodejs npm
ENV SQUALL_UI=required
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked -p squall-cli --features onnx

# This image has glibc 2.36. A program needs a glibc at least as new as the one it was built with, so build topologies
# on Debian 12 or an older system, or link them statically.
FROM debian:bookworm-slim
# tini runs as PID 1 and reaps orphaned processes. It exits when its child does, so `keep` restarts the daemon.
RUN apt-get update && apt-get install -y --no-install-recommends tini procps ca-certificates && rm -rf /var/lib/apt/lists/* \
    && useradd --system --uid 10001 --home-dir /var/lib/squall squall \
    && useradd --system --uid 10002 --no-create-home squall-slots \
    && install -d -o squall -g squall -m 0711 /var/lib/squall
COPY --from=build /src/target/dist/squall /usr/bin/squall
COPY --chmod=0755 deploy/docker/keep.sh /usr/bin/keep
USER squall
VOLUME /var/lib/squall
EXPOSE 7400 7401 7500 7501
ENTRYPOINT ["/usr/bin/tini", "--", "/usr/bin/keep", "/usr/bin/squall"]
CMD ["up"]
