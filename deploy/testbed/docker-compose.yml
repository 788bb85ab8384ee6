# Two zones, a witness and their clients, each in a network of its own, and a router between them where faults are injected.
# README.md beside this file says how to drive it. Never for real keys: disks are in memory, and all secrets in one volume.
#
# The variables are set by `twinkeep testbed`, so that several testbeds stand side by side; without them this is the first.
version: "2.4"

x-container: &container
  image: ${TWINKEEP_IMAGE:-twinkeep-testbed}
  environment:
    SLOT: ${SLOT:-0}
    # Heeded only by nodes that `make chaos-negative` has built.
    TWINKEEP_WITHOUT: ${TWINKEEP_WITHOUT:-}
  volumes: ["shared:/testbed"]
  # Each sets its default route to the router, whose own is a black hole.
  cap_add: [NET_ADMIN]
  # Nobody is asked for names.
  dns: 127.0.0.1
  stop_signal: SIGKILL

x-machine: &machine
  <<: *container
  # The node's disk is a file system in user space.
  cap_add: [NET_ADMIN, SYS_ADMIN, IPC_LOCK]
  devices: [/dev/fuse]
  security_opt: ["apparmor:unconfined"]

# Not `internal`: the host would drop what the router forwards. Without masquerading, nothing from outside could answer.
x-no-way-out: &no-way-out
  com.docker.network.bridge.enable_ip_masquerade: "false"

services:
  a1:
    <<: *machine
    container_name: ${TWINKEEP_TESTBED:-twinkeep-testbed}-a1
    command: [twinkeep-testbed, inside, machine, a1]
    networks:
      vsw-a:
        ipv4_address: ${NET_A:-10.66.1}.11
  a2:
    <<: *machine
    container_name: ${TWINKEEP_TESTBED:-twinkeep-testbed}-a2
    command: [twinkeep-testbed, inside, machine, a2]
    networks:
      vsw-a:
        ipv4_address: ${NET_A:-10.66.1}.12
  b1:
    <<: *machine
    container_name: ${TWINKEEP_TESTBED:-twinkeep-testbed}-b1
    command: [twinkeep-testbed, inside, machine, b1]
    networks:
      vsw-b:
        ipv4_address: ${NET_B:-10.66.2}.11
  b2:
    <<: *machine
    container_name: ${TWINKEEP_TESTBED:-twinkeep-testbed}-b2
    command: [twinkeep-testbed, inside, machine, b2]
    networks:
      vsw-b:
        ipv4_address: ${NET_B:-10.66.2}.12
  w:
    <<: *machine
    container_name: ${TWINKEEP_TESTBED:-twinkeep-testbed}-w
    command: [twinkeep-testbed, inside, machine, w]
    networks:
      vsw-w:
        ipv4_address: ${NET_W:-10.66.3}.11
  clients:
    <<: *container
    container_name: ${TWINKEEP_TESTBED:-twinkeep-testbed}-clients
    command: [twinkeep-testbed, inside, clients]
    depends_on: [router]
    networks:
      clients:
        ipv4_address: ${NET_CLIENTS:-10.66.0}.11
  router:
    <<: *container
    container_name: ${TWINKEEP_TESTBED:-twinkeep-testbed}-router
    command: [twinkeep-testbed, inside, router]
    sysctls:
      net.ipv4.ip_forward: 1
    networks:
      clients:
        ipv4_address: ${NET_CLIENTS:-10.66.0}.254
      vsw-a:
        ipv4_address: ${NET_A:-10.66.1}.254
      vsw-b:
        ipv4_address: ${NET_B:-10.66.2}.254
      vsw-w:
        ipv4_address: ${NET_W:-10.66.3}.254

networks:
  clients:
    driver_opts: *no-way-out
    ipam:
      config:
        - subnet: ${NET_CLIENTS:-10.66.0}.0/24
  vsw-a:
    driver_opts: *no-way-out
    ipam:
      config:
        - subnet: ${NET_A:-10.66.1}.0/24
  vsw-b:
    driver_opts: *no-way-out
    ipam:
      config:
        - subnet: ${NET_B:-10.66.2}.0/24
  vsw-w:
    driver_opts: *no-way-out
    ipam:
      config:
        - subnet: ${NET_W:-10.66.3}.0/24

volumes:
  shared:
