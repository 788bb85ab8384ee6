# Creates one SoftHSM token with an endpoint in each zone, and a hardware instance on it. See lost_hsm_fails_no_call.rs.
if [ ! -s hsm/instance ]; then
    mkdir -p hsm/store
    for zone in a b; do
        ln -sfn store hsm/tokens-$zone
        echo "directories.tokendir = $PWD/hsm/tokens-$zone" >hsm/$zone.conf
        cat >hsm/hsm-$zone.toml <<END
library = "/usr/lib/softhsm/libsofthsm2.so"
vendor = "softhsm"
token-label = "testbed"
sessions = 4
environment.SOFTHSM2_CONF = "$PWD/hsm/$zone.conf"
END
    done
    SOFTHSM2_CONF=hsm/a.conf softhsm2-util --init-token --free --label testbed --so-pin testbed --pin testbed >&2
    export TWINKEEP_CONFIG=admin.toml
    instance=$(twinkeep instance create hardware --type HARDWARE | grep -o 'kst-[0-9a-f]*')
    # Any root certificate works: SoftHSM has no network connection.
    echo testbed | twinkeep instance hsm connect hardware --via a=hsm-a --via b=hsm-b \
        --security-domain callers/endpoint-root.pem >&2
    echo "$instance" >hsm/instance
fi
cat hsm/instance
