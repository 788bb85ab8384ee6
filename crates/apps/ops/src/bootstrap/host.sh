# The steps that `twinkeep cluster bootstrap` runs on a host. Each can be repeated after an interruption.
# host.rs sets user, data, config, pass, start, stop, reload, logs and credential_on_disk, and calls one step.
set -eu
umask 022
cd /
PATH=$PATH:/usr/sbin:/sbin

fail() { printf '%s\n' "$*" >&2; exit 1; }
# Returns standard input under a name.
result() { printf '\ntwinkeep-result %s ' "$1"; base64 | tr -d '\n'; echo; }
# An empty $user means the one who logs in. A container's user may have no name.
if [ -z "$user" ]; then user=$(id -u) uid=$(id -u); else uid=$(id -u "$user" 2>/dev/null) || uid=; fi
as_user() { if [ "$(id -u)" = "$uid" ]; then "$@"; else runuser -u "$user" -- "$@"; fi; }
commit() { sync "$1.new"; mv "$1.new" "$1"; sync "$(dirname "$1")"; }
# As commit, and keeps the old file as FILE.~N~.
replace() { sync "$1.new"; mv --backup=numbered "$1.new" "$1"; sync "$(dirname "$1")"; }

# Changes nothing. $1: the node's host name, if it has one.
inspect() {
    for program in twinkeepd twinkeep flock base64; do
        command -v "$program" >/dev/null || fail "$program is not installed"
    done
    [ -n "$uid" ] || fail "there is no user $user; install the package, or set hosts.user"
    [ "$(id -u)" = 0 ] || [ "$(id -u)" = "$uid" ] || fail "logged in as $(id -un); hosts.shell must run as root or $user"
    version=$(twinkeepd --version)
    printf %s "${version#* }" | result version
    [ $# = 0 ] || getent ahosts "$1" | result addresses
    [ ! -e "$config" ] || result config <"$config"
    [ ! -e "$config.generated" ] || result generated <"$config.generated"
    [ ! -e "$data/node.key" ] || result key </dev/null
    [ ! -e "$config.restarting" ] || result restarting </dev/null
    for admin in new out; do [ ! -e "$config.restore/$admin/cluster-id" ] || result restored </dev/null; done
    [ ! -e "$data/identity.toml" ] || as_user cat "$data/identity.toml" | result identity
}

# Validates a configuration, creates the data directory and the node's key if necessary, and returns the signing request.
identify() {
    [ -d "$data" ] || install -d -m 0700 -o "$user" "$data"
    request=$(as_user twinkeepd identity --config "${1:-$config}")
    printf '%s\n' "$request" | result request
}

# $1: the configuration.
configure() {
    mkdir -p "${config%/*}"
    # An earlier node on this host may have left a change unfinished.
    end_change
    printf %s "$1" >"$config.new"
    identify "$config.new"
    # An earlier run may have started the node with the previous configuration.
    if [ -e "$config" ] || [ -S "$data/admin.sock" ]; then sh -c "$stop"; fi
    replace "$config"
    record "$1"
}

# $1: the configuration that the cluster file describes. A later run uses it to tell edits on this host from changes of that file.
record() {
    printf %s "$1" >"$config.generated.new"
    commit "$config.generated"
}

# $1: a configuration. The node's own is not changed.
validate() {
    printf %s "$1" >"$config.new"
    identify "$config.new"
}

# $1: restart or reload. $2: the configuration. $3: as for `record`.
# The marker stays until the change is kept or undone, so that a later run can do either.
begin_change() {
    cp -p "$config" "$config.before"
    printf %s "$2" | tee "$config.after" >"$config.new"
    printf %s "$3" >"$config.generated.next"
    sync "$config.before" "$config.after" "$config.generated.next"
    printf %s "$1" >"$config.restarting.new"
    commit "$config.restarting"
}

# The configuration is replaced while the node is stopped, so a running node never has settings pending.
restart_with() {
    begin_change restart "$@"
    sh -c "$stop"
    replace "$config"
    sh -c "$start"
}

reload_with() {
    begin_change reload "$@"
    replace "$config"
    sh -c "$reload"
}

is_reload() { [ "$(cat "$config.restarting")" = reload ]; }
# False once a person has edited the file.
is_replaced() { [ -e "$config.generated.next" ] && [ "$(cat "$config.after")" = "$(cat "$config")" ]; }
put_back() { if is_replaced; then cp -p "$config.before" "$config.new"; replace "$config"; fi; }
record_next() { mv "$config.generated.next" "$config.generated"; sync "$(dirname "$config")"; }
end_change() { rm -f "$config.restarting" "$config.generated.next" "$config.before" "$config.after"; }

keep_change() {
    record_next
    end_change
}

undo_change() {
    [ -e "$config.restarting" ] || return 0
    if is_reload; then put_back; sh -c "$reload"; else sh -c "$stop"; put_back; sh -c "$start"; fi
    end_change
}

# Keeps an interrupted restart if the node runs, and undoes it otherwise. Returns the configuration that stays.
# A reload is always undone, because only the workstation can check its effect.
settle_change() {
    # A running node locks its data directory.
    if flock -n "$data" true; then
        sh -c "$stop"
        put_back
    elif is_reload; then
        put_back
        [ "$reload" = false ] || sh -c "$reload" || fail "hosts.reload failed; correct it, or remove it to restart the node instead"
    elif is_replaced; then
        record_next
    fi
    result config <"$config"
}

finish_restart() {
    sh -c "$start"
    end_change
}

# $1: the name of a systemd credential. $2: its file, which is never replaced.
create_credential() {
    [ ! -e "$2" ] || return 0
    command -v systemd-creds >/dev/null || fail "unseal.create-credential needs systemd 250 or later"
    digits=$(od -vAn -N32 -tx1 /dev/urandom)
    # Without a TPM, `auto` uses only a key on the same disk.
    if [ "$credential_on_disk" = true ]; then key=auto; else key=host+tpm2; fi
    (umask 077; printf %s "$digits" | tr -d ' \n' | systemd-creds encrypt --with-key=$key --name="$1" - "$2.new") || {
        [ $key != auto ] || exit 1
        fail "no TPM protects the unseal credential, so a copy of this host's disk would open every key; to accept that, add \`allow-credential-on-disk = true\` under [unseal]"
    }
    commit "$2"
}

# $1: the service's drop-in; empty if the node needs none.
install_drop_in() {
    file=/etc/systemd/system/twinkeepd.service.d/bootstrap.conf
    [ -n "$1" ] || [ -e "$file" ] || return 0
    credential=$(printf %s "$1" | sed -n 's/^LoadCredentialEncrypted=//p')
    [ -z "$credential" ] || create_credential "${credential%%:*}" "${credential#*:}"
    # Only root can change the system's unit, and `systemctl --user` does not run it.
    [ "$(id -u)" = 0 ] || return 0
    mkdir -p "${file%/*}"
    printf %s "$1" >"$file.new"
    # A member that is enrolled with a credential would stay sealed without it. The configuration may be UTF-16.
    if [ -z "$credential" ] && [ -e "$data/identity.toml" ] && tr -d '\000' <"$config" | grep -q '^credential *=' &&
        kept=$(grep -s -e ^LoadCredentialEncrypted= -e ^DeviceAllow= "$file"); then
        printf '\n[Service]\n%s\n' "$kept" >>"$file.new"
    fi
    if [ -e "$file" ] && [ "$(cat "$file")" = "$(cat "$file.new")" ]; then rm "$file.new"; else replace "$file"; fi
    systemctl daemon-reload
}

start_first() {
    [ ! -e "$pass" ] || fail "$pass is left from another cluster; delete it"
    sh -c "$start"
}

# $1: a directory in memory, which keeps the one-time output until the workstation has saved it. The rest: options of `init`.
initialize() {
    staging=$1
    shift
    as_user mkdir -p -m 0700 "$staging"
    [ "$(stat -c %u:%a "$staging")" = "$uid:700" ] || fail "$staging is not private to $user; delete it"
    # The `init` of an interrupted run may still be running.
    exec 9<"$staging"
    flock 9
    if [ ! -e "$data/identity.toml" ]; then
        as_user rm -rf "$staging/out"
        # In its own session, because killing bootstrap's process group would otherwise lose the shares.
        as_user setsid -w twinkeep init --retryable --socket "$data/admin.sock" --out "$staging/out" "$@" >/dev/null || {
            status=$?
            [ "$status" = 5 ] || exit "$status"
            result not-listening </dev/null
            return
        }
    fi
    for file in "$data/identity.toml" "$staging"/out/*; do
        [ ! -f "$file" ] || as_user cat "$file" | result "${file##*/}"
    done
    rmdir "$staging" 2>/dev/null || true
}

# $1: the directory of `initialize`.
clean_up() { as_user rm -rf "$1"; }

# Locks the directory that keeps a restore's output until the workstation has saved it.
open_restore() {
    dir=$config.restore
    mkdir -p "$dir"
    # The restore of an interrupted run may still be running.
    exec 9<"$dir"
    flock 9
    # A restore that was interrupted at its very end finishes without issuing another admin.
    if [ -e "$dir/new/cluster-id" ]; then rm -rf "$dir/out"; mv "$dir/new" "$dir/out"; fi
    rm -rf "$dir/new" "$dir"/pipe-*
}

# Ends the writers that still wait for a reader.
close_pipes() {
    for pipe in "$dir"/pipe-*; do
        if [ -p "$pipe" ]; then : <>"$pipe"; rm "$pipe"; fi
    done
}

# $1: the backup's location and credential, as JSON. $2: the record of the options. The rest: options of `snapshot-restore`.
# --bundle and --identity have a file's content, which goes through a named pipe and never reaches the disk.
restore() {
    access=$1 options=$2 pipes=0
    shift 2
    open_restore
    [ ! -e "$data/identity.toml" ] || return 0
    # A node that was started with an empty data directory is waiting for `init`.
    if [ -S "$data/admin.sock" ]; then sh -c "$stop" 9<&-; rm -f "$data/admin.sock"; fi
    trap close_pipes EXIT
    for option; do
        shift
        case $option in --bundle=* | --identity=*)
            pipes=$((pipes + 1))
            pipe=$dir/pipe-$pipes
            mkfifo -m 0600 "$pipe"
            chown "$user" "$pipe"
            (exec >/dev/null 2>&1 9<&-; printf %s "${option#*=}" | timeout 300 dd of="$pipe" conv=nocreat,notrunc) &
            option=${option%%=*}=$pipe
        esac
        set -- "$@" "$option"
    done
    install -d -m 0700 -o "$user" "$dir/new"
    install -m 0600 /dev/null "$dir/log"
    printf %s "$options" >"$dir/options.new"
    commit "$dir/options"
    # The user sees at once that the restore waits. `tee -p` keeps the restore running if the connection is lost.
    outcome=$({
        { printf %s "$access" | as_user twinkeepd snapshot-restore --config "$config" --bucket-from-stdin --for-bootstrap \
            --admin-out "$dir/new" "$@" 2>&1 3>&- && echo restored >&3; } |
            tee -p "$dir/log" | sed -un '/^waiting for the bucket: /p' >&2
    } 3>&1) || true
    [ "$outcome" = restored ] || fail "$(restore_report)"
}

# Prints the restore's output without its progress. Names in the bucket can cause any number of warnings, which must not displace the result.
restore_report() {
    warnings=$(grep -c '^warning: ' "$dir/log") || true
    [ "$warnings" -le 100 ] || echo "warning: only the last 100 of $warnings warnings follow; twinkeep backup restore --dry-run prints all"
    sed -n '/^warning: /p' "$dir/log" | tail -n 100
    sed -e '/^restore: /d' -e '/^warning: /d' -e '/^waiting for the bucket: /d' "$dir/log" | tail -n 200
}

restored() {
    open_restore
    for file in "$dir"/out/admin/* "$dir/out/cluster-id" "$dir/out/former-nodes"; do
        [ ! -f "$file" ] || as_user cat "$file" | result "${file##*/}"
    done
    result options <"$dir/options"
    restore_report | result report
}

start_restored() {
    rm -rf "$config.restore"
    # A running node locks its data directory. One that was killed has left its socket.
    [ ! -S "$data/admin.sock" ] || flock -n "$data" rm -f "$data/admin.sock" || true
    sh -c "$start"
}

node_files() {
    [ ! -S "$data/admin.sock" ] || result socket </dev/null
    [ ! -e "$data/endpoint.pem" ] || result endpoint </dev/null
}

# $1: a share.
unseal() {
    progress=$(printf '%s\n' "$1" | as_user twinkeep unseal --socket "$data/admin.sock" --output table)
    printf %s "$progress" | result progress
}

# $1: the join pass.
join_cluster() {
    printf %s "$1" >"$pass.new"
    commit "$pass"
    # A node that was started without a pass is waiting for `init`, and must be restarted.
    if [ -S "$data/admin.sock" ] && [ ! -e "$data/identity.toml" ]; then
        sh -c "$stop"
        rm -f "$data/admin.sock"
    fi
    sh -c "$start"
}

show_log() { sh -c "$logs" 2>&1 | tail -n 10 | result log; }
