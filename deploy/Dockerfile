# Images of Twinkeep. The context is a folder with the programs of `make build`; scripts/package and scripts/testbed-image make one.
#
# BASE has to have the C library that they were built against, or a newer one.
ARG BASE=debian:bookworm-slim

# A node: `docker build --target node`. It wants its configuration in /etc/twinkeep and a volume on /var/lib/twinkeep.
FROM ${BASE} AS node
# For TLS connections to buckets and identity providers.
RUN apt-get update -qq \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends ca-certificates >/dev/null \
    && rm -rf /var/lib/apt/lists/*
# A numeric user, so that Kubernetes can verify `runAsNonRoot`.
RUN groupadd --gid 10001 twinkeep && useradd --uid 10001 --gid 10001 --home /var/lib/twinkeep twinkeep && install -d -m 0700 -o twinkeep /var/lib/twinkeep
COPY twinkeepd twinkeep twinkeep-hsm-agent /usr/bin/
USER 10001:10001
# `twinkeep dev up` creates its directory here.
WORKDIR /var/lib/twinkeep
CMD ["twinkeepd", "run"]

# What breaks a node, for deploy/testbed alone. Apart from the programs, which change more often.
FROM ${BASE} AS tools
RUN apt-get update -qq \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends iproute2 iptables fuse3 libfaketime softhsm2 >/dev/null \
    && rm -rf /var/lib/apt/lists/*

FROM tools AS testbed
LABEL twinkeep=testbed
COPY libraries /
ENV TWINKEEP_CONFIG=/testbed/app.toml
WORKDIR /testbed
COPY --from=node /usr/bin/twinkeepd /usr/bin/twinkeep /usr/bin/twinkeep-hsm-agent /usr/bin/
COPY twinkeep-testbed /usr/bin/
COPY other /opt/other
