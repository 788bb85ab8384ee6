# An external instance whose proxy is the XKS proxy of the nodes at $a and $b: see lost_proxy_fails_no_call.rs.
if [ ! -s xks/key ]; then
    mkdir -p xks
    export TWINKEEP_CONFIG=admin.toml
    twinkeep access grant admin --role KEY_ADMIN --cluster-wide >&2
    manager=$(twinkeep instance create key-manager | grep -o 'kst-[0-9a-f]*')
    twinkeep instance create external --type EXTERNAL >&2
    twinkeep access grant xks --role KEY_USER --instance key-manager >&2
    id=$(twinkeep access create-access-key xks --out xks/secret | grep -o 'TK[A-Z2-7]*')
    twinkeep network endpoint-service create proxy --via "a=$a" --via "b=$b" --allow external >&2
    key=$(twinkeep key create --instance key-manager --spec AES_256_GCM | grep -o 'key-[0-9a-f]\{32\}')
    twinkeep instance xks-proxy enable key-manager >&2
    twinkeep instance external connect external --endpoint-service proxy --path "/$manager/kms/xks/v1" \
        --proxy-ca callers/endpoint-root.pem --access-key-id "$id" --secret-file xks/secret >&2
    twinkeep key create --instance external --external-key-id "$key" | grep -o -m1 'key-[0-9a-f]\{32\}' >xks/key
fi
cat xks/key
