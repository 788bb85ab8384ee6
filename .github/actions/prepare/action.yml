name: Prepare
description: Starts Docker and installs what scripts/setup expects, in a privileged rust:*-bookworm container.

runs:
  using: composite
  steps:
    - shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        rustup component add clippy rustfmt
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends docker.io docker-compose apparmor iptables systemd
    # The tests mount their folders into containers, so the daemon must see this container's files.
    - shell: bash
      run: |
        setsid dockerd --host unix:///run/inner-docker.sock >/var/log/dockerd.log 2>&1 &
        export DOCKER_HOST=unix:///run/inner-docker.sock
        echo "DOCKER_HOST=$DOCKER_HOST" >>"$GITHUB_ENV"
        timeout 60 sh -c 'until docker info >/dev/null 2>&1; do sleep 1; done' || { cat /var/log/dockerd.log; exit 1; }
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
