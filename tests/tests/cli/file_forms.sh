# Creates the samples of tests/vectors/file-options.toml in a development cluster's folder.
umask 077
admin() { twinkeep --as admin "$@"; }

echo 'Correct-horse-battery-staple' >password
echo short >short-password
echo '{"note": "ärger 订单"}' >patch.json
echo '{"Statement": [{"Effect": "Allow", "Action": "Decrypt", "Resource": "*"}]}' >policy.json
printf 'path "secret/data/db" {\n  capabilities = ["read"]\n}\n' >policy.hcl
echo '[{"claims": {"sub": "ci:*"}, "caller": "ci", "default_instance": "main"}]' >rules.json
echo '{"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "a", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}' >jwks.json
openssl rand -hex 24 >proxy-secret
cat >proxy.json <<END
{"XksProxyUriPath": "/kms/xks/v1",
 "XksProxyAuthenticationCredential": {"AccessKeyId": "AAAAAAAAAAAAAAAAAAAA", "RawSecretAccessKey": "$(cat proxy-secret)"}}
END

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost \
    -keyout tls.key -out tls.pem
openssl req -new -key tls.key -subj /CN=ann -out request.csr
openssl pkey -in tls.key -pubout -out tls.pub
openssl genpkey -algorithm RSA | openssl pkey -pubout -out rsa.pub

context="endpoints = [{ address = '$NODE' }]
root = '$PWD/callers/endpoint-root.pem'
certificate = '$PWD/callers/app.pem'
private-key = '$PWD/callers/app.key'"
printf 'current-context = "a"\n[contexts.a]\n%s\n' "$context" >contexts.toml
printf '[cluster]\n%s\n[proxy]\nsocket = "agent.sock"\n' "$context" >agent.toml
cat >cluster.toml <<END
backup = "none"
hosts.shell = ["false"]
operators.first = "$(twinkeep operator key --public operator-1.age)"
operators.second = "$(twinkeep operator key --public operator-2.age)"
zones.a.cidr = "127.0.1.0/24"
nodes.a1 = { zone = "a", address = "127.0.1.1" }
END

twinkeep key create --instance main --alias ec --spec EC_P256
twinkeep key create --instance main --alias mac --spec HMAC_256
twinkeep key create --instance main --alias kem --spec ML_KEM_768
twinkeep key create --instance main --alias ecdh --spec EC_P256 --usage KEY_AGREEMENT
echo '{"username": "a", "password": "b"}' | twinkeep secret create db --instance main
admin access create-token app -o token
admin access login-role put approle/web --role-id web --caller app --instance main
admin access secret-id create approle/web --instance main -o secret-id
admin access issue-certificate revoked --out revoked
admin access revoke-certificate revoked/revoked.pem
twinkeep crypto encrypt --key "$KEY" --base64 password -o ciphertext
twinkeep crypto sign --key alias/ec --base64 password -o signature
twinkeep crypto mac --key alias/mac --base64 password -o mac
twinkeep crypto encapsulate --key alias/kem -o encapsulated.bin --secret-out shared
base64 encapsulated.bin >encapsulated

admin instance create external --type EXTERNAL
admin audit public-key >audit.pub
admin backup save snapshot
admin cluster order --csr request.csr --zone a -o node.order
twinkeep operator approve node.order --name operator-1 --key operator-1.age >approval
twinkeep recover admin-order ann --socket a1/data/admin.sock --out ann
sed "s,$PWD/a1,$PWD/unused," a1/twinkeepd.toml >unused.toml
echo 2:0123456789abcdef >receipt
cat >recovery.order <<END
order = "recovery"
cluster = "$(cat cluster-id)"
ends-incarnation = 1
expires = 2100-01-01T00:00:00Z
lost = [2, 3]
last = { term = 1, leader = 1, index = 1 }
survivor = [{ former = 1, node = 4, public-key = "$(openssl pkey -in a1/data/node.key -pubout -outform DER | od -An -vtx1 | tr -d ' \n')" }]
END

# `stage FOLDER OPTIONS` stages a root key, and cancels the rotation. A cluster has only one at a time.
cat >stage <<'END'
exec 9>rotation.lock
flock 9
rotate() { twinkeep --as admin cluster rotate-root "$@"; }
rotate "$1" &>/dev/null
for name in operator-1 operator-2; do
    twinkeep operator approve "$1/root.order" --name $name --key $name.age >"$1/approvals/$name" 2>/dev/null
done
rotate "$@" 2>&1 | grep -e ^staged -e ^twinkeep: && cp "$1/root.handout" "$1.handout" && rotate "$1" --cancel
END
bash stage rotation
