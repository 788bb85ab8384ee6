# shellcheck shell=bash
# Functions for the scripts in cases.rs. They run in the cluster's folder.

# Once `clock` has been called, every command and every node that a command starts has that clock.
if [ -e clock ]; then
    export LD_PRELOAD=$FAKETIME_LIBRARY FAKETIME_TIMESTAMP_FILE=$PWD/clock
    export FAKETIME_CACHE_DURATION=1 FAKETIME_DONT_FAKE_MONOTONIC=1
fi

# clock OFFSET: sets the clock ahead of the real time, for example by 2h or 30d.
clock() { echo "+$1" >clock.new && mv clock.new clock; }

admin() { twinkeep --as admin "$@"; }

# retry COMMAND...: repeats a command until it succeeds, at most 60 times.
retry() {
    for _ in $(seq 59); do
        if "$@"; then return; fi
        sleep 1
    done
    "$@"
}

# repeat SCRIPT: repeats a script in the background while the fault lasts.
repeat() { while [ -e fault ]; do eval "$1" || sleep 0.2; done >/dev/null 2>&1 & }

# delay_syncs NODE MILLISECONDS: slows a node's disk while the fault lasts.
delay_syncs() {
    echo "$2" >"$1/sync-delay"
    flock "$1/sync-delay" sh -c 'while [ -e fault ]; do sleep 0.1; done' >/dev/null 2>&1 &
}

# restart NODE: stops a node as systemd does, and starts it again.
restart() {
    kill "$(cat "$1/pid")"
    while grep -qs twinkeepd "/proc/$(cat "$1/pid")/cmdline"; do sleep 0.1; done
    twinkeep dev start-node "$1"
}

# Moves leadership to zone a, and ends every probation.
lead_from_a() { retry admin zone undrain b && retry admin zone drain b && admin zone undrain b; }

# call COUNT RPC JSON: sends COUNT calls as `app` to a1, over one connection.
call() {
    local address
    address=$(sed -n 's/^https-address = "\(.*\)"/\1/p' layout.toml | head -n 1)
    curl -s --noproxy '*' --cacert callers/endpoint-root.pem --cert callers/app.pem \
        --key callers/app.key --json "$3" "https://$address/v1/$2#[1-$1]" >/dev/null
}

# Kills the HSM agents of a1, whose sessions would outlive a change of the token.
kill_hsm_agents() { cat /proc/"$(cat a1/pid)"/task/*/children | xargs -r kill -KILL; }

rotate_root() {
    admin cluster rotate-root root || [ $? = 7 ]
    for name in operator-{1,2}; do
        twinkeep operator approve --key $name.age --name $name root/root.order >root/approvals/$name
    done
    admin cluster rotate-root root || [ $? = 7 ]
    for name in operator-{1,2}; do
        twinkeep operator confirm --key $name.age --name $name --out $name root/root.handout \
            >root/confirmations/$name
    done
    admin cluster rotate-root root
}

# new_key INSTANCE: creates a key, and prints its id.
new_key() { twinkeep key create --instance "$1" --output json | jq -j .key.key_id; }

confirm_deletions() {
    admin cluster confirm-deletions \
        --hold "$(admin cluster confirm-deletions --output json | jq .hold.id)"
}

# noisy_encryption KEY: prints a request whose audit record does not compress.
noisy_encryption() {
    jq -n --arg key "$1" --arg noise "$(head -c 4500 /dev/urandom | base64 -w 0)" \
        '{keyId: $key, plaintext: "eA==", encryptionContext: [{key: "noise", value: $noise}]}'
}

change_hsm_password() {
    SOFTHSM2_CONF=hsm/b/softhsm2.conf PIN=$(cat hsm/password) pkcs11-tool --token-label twinkeep \
        --module "$(sed -n 's/^library = "\(.*\)"/\1/p' hsm/hsm-b.toml)" \
        --login --pin env:PIN --change-pin --new-pin "$1"
}

# resize_disk PERCENT: sets the size of the test's own tmpfs, relative to the space in use.
resize_disk() {
    mount -o "remount,size=$(($(df --output=used . | tail -n 1) * $1 / 100))k" /dev/shm
}

snapshots() { find buckets/backup -name '*.snapshot' | grep .; }
