# Squall in a container: one image for masters, workers and the command line, and variants with Python and Java.
# docker build -f deploy/docker/Dockerfile -t squall .
# docker build -f deploy/docker/Dockerfile --target python -t squall:python .
# docker build -f deploy/docker/Dockerfile --target java -t squall:java .

# This image has glibc 2.36. A program needs a glibc at least as new as the one it was built with, so build topologies
# on Debian 12 or an older system, or link them statically.
ARG BASE=debian:bookworm-slim

FROM rust:1.100-bookworm AS build
# Node.js bundles the dashboard, and is not in the final image. Debian 12 has only version 18.
COPY --from=node:26-bookworm-slim /usr/local /opt/node
ENV PATH=/opt/node/bin:$PATH SQUALL_UI=required
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked -p squall-cli --features onnx

FROM $BASE AS runtime
# tini runs as PID 1 and reaps orphaned processes. It exits when its child does, so `keep` restarts the daemon.
RUN apt-get update && apt-get install -y --no-install-recommends tini procps ca-certificates && rm -rf /var/lib/apt/lists/* \
    && useradd --system --uid 10001 --home-dir /var/lib/squall squall \
    && useradd --system --uid 10002 --no-create-home squall-slots \
    && install -d -o squall -g squall -m 0711 /var/lib/squall
COPY --from=build /src/target/dist/squall /usr/bin/squall
COPY --chmod=0755 deploy/docker/keep.sh /usr/bin/keep
USER squall
VOLUME /var/lib/squall
EXPOSE 7400 7401 7432 7500 7501
ENTRYPOINT ["/usr/bin/tini", "--", "/usr/bin/keep", "/usr/bin/squall"]
CMD ["up"]

# Slots use the virtual environment, so a derived image can add packages with /opt/python/bin/pip.
FROM runtime AS python
USER root
RUN apt-get update && apt-get install -y --no-install-recommends python3 python3-venv && rm -rf /var/lib/apt/lists/* \
    && python3 -m venv /opt/python
ENV SQUALL_PYTHON=/opt/python/bin/python SQUALL_SLOTS_ENVIRONMENT=SQUALL_PYTHON
USER squall

# Runs Storm jars, as a worker or with `squall jar`. The JDK links its manual pages into a folder that slim images lack.
FROM runtime AS java
USER root
RUN mkdir -p /usr/share/man/man1 \
    && apt-get update && apt-get install -y --no-install-recommends openjdk-17-jdk-headless && rm -rf /var/lib/apt/lists/*
USER squall

# The last stage is the default.
FROM runtime
